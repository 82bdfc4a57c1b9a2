'use strict';
const { appendFileSync } = require('node:fs');
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const { Queue, Worker } = require('bullmq');
const connection = require(`${process.cwd()}/settings.js`);

async function work({ data }) {
  await sleep(20);
  appendFileSync('ledger', `${data.number} ${Date.now() / 1000}\n`);
}

async function produce() {
  const queue = new Queue('work', { connection }).on('error', console.error);
  for await (const number of readline.createInterface({ input: process.stdin })) {
    const job = await queue.add('work', { number }).catch(console.error);
    console.log(job ? 'stored' : 'failed');
  }
}

// By default, a stalled job waits for up to a minute.
const options = { connection, concurrency: 5, lockDuration: 15_000, stalledInterval: 3000 };
if (process.argv[2] === 'produce') produce();
else new Worker('work', work, options).on('error', console.error);
