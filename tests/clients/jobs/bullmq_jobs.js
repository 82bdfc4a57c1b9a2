// A BullMQ worker, or with the argument `produce` its producer; see queues.py.
'use strict';
const assert = require('node:assert/strict');
const { appendFileSync } = require('node:fs');
const readline = require('node:readline');
const { Queue, QueueEvents, Worker } = require('bullmq');

const CONCURRENCY = 50;
const IN_FLIGHT = Number(process.env.QUEUE_IN_FLIGHT ?? 50);
const NAME = process.env.QUEUE_NAME ?? 'numbers';
const { hostname: host, port, pathname } = new URL(process.env.QUEUE_URL);
const options = { connection: { host, port: Number(port), db: Number(pathname.slice(1)) } };

function work() {
  const handlers = {
    double: ({ data }) => {
      appendFileSync(process.env.QUEUE_LEDGER, `${data.number}\n`);
      return 2 * data.number;
    },
    echo: ({ data }) => data.number,
    total: async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b),
  };
  new Worker(NAME, async (job) => handlers[job.name](job), { ...options, concurrency: CONCURRENCY })
    .on('error', (error) => console.error('Error:', error))
    .on('failed', (job, error) => console.error(`Error: job ${job?.id} has failed:`, error))
    .on('stalled', (id) => console.error(`Error: job ${id} has stalled`));
}

async function produce() {
  const queue = new Queue(NAME, options);
  const events = new QueueEvents(NAME, { ...options, lastEventId: '0' });
  const waiting = new Map();
  events.on('completed', ({ jobId, returnvalue }) => waiting.get(jobId)?.(returnvalue));
  const resultOf = (number) => new Promise((resolve, reject) => {
    waiting.set(`job-${number}`, resolve);
    queue.add('double', { number }, { jobId: `job-${number}` }).catch(reject);
  });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    let [next, end] = line.split(' ').map(Number);
    await Promise.all(Array.from({ length: IN_FLIGHT }, async () => {
      while (next < end) {
        const number = next++;
        assert.equal(await resultOf(number), 2 * number);
        waiting.delete(`job-${number}`);
      }
    }));
    console.log('done');
  }
  process.exit(0);
}

if (process.argv[2] === 'produce') produce();
else work();
