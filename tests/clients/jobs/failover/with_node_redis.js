'use strict';
const { appendFileSync } = require('node:fs');
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const { createSentinel } = require('redis');
const connection = require(`${process.cwd()}/settings.js`);

const QUEUE = 'queue:node-redis';

async function work(client) {
  for (;;) {
    const job = await client.brPop(QUEUE, 2).catch(console.error);
    await sleep(20);
    if (job) appendFileSync('ledger', `${job.element} ${Date.now() / 1000}\n`);
  }
}

async function produce(client) {
  for await (const number of readline.createInterface({ input: process.stdin })) {
    const length = await client.lPush(QUEUE, number).catch(console.error);
    console.log(length ? 'stored' : 'failed');
  }
}

const role = process.argv[2] === 'produce' ? produce : work;
createSentinel(connection).on('error', console.error).connect().then(role);
