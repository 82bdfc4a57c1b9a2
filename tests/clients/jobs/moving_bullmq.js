// A BullMQ worker, or with the argument `produce` its producer; see moving/jobs.py.
'use strict';
const { appendFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');

const IS_ON_SOURCE = 'QUEUE_ON_SOURCE' in process.env;
const { hostname: host, port, pathname } = new URL(process.env.QUEUE_URL);
const connection = { host, port: Number(port), db: Number(pathname.slice(1)) };

async function work({ data: { number } }) {
  if (IS_ON_SOURCE && number === 0) await new Promise(() => {});
  appendFileSync(process.env.QUEUE_LEDGER, `${number}\n`);
}

async function produce() {
  const streams = { events: { maxLen: 100 } };
  const [now, later] = ['now', 'later'].map((name) => new Queue(name, { connection, streams }));
  for (let number = 0; ; number++) {
    const options = { 1: { delay: 1500 }, 3: { priority: 2 }, 4: { removeOnComplete: true } };
    await (number % 5 === 2 ? later : now).add('work', { number }, options[number % 5]);
    process.stdout.write(`${number}\n`);
    await sleep(100);
  }
}

// By default, the job of a dead worker waits for up to a minute, and fails if it stalls twice.
const stalls = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 1000 };
if (process.argv[2] === 'produce') {
  produce();
} else {
  for (const name of IS_ON_SOURCE ? ['now'] : ['now', 'later']) {
    new Worker(name, work, { connection, concurrency: 20, ...stalls }).on('error', console.error);
  }
}
