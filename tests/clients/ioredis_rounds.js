// For changes.py: increments and reads counters once for each line on stdin, and prints `done` or
// the error. Arguments: a core port, and the value of `scaleReads`.
'use strict';
const assert = require('node:assert/strict');
const readline = require('node:readline');
const { Cluster } = require('ioredis');

const [port, scaleReads] = process.argv.slice(2);
const client = new Cluster([{ host: '127.0.0.1', port: Number(port) }], { scaleReads });

async function rounds() {
  let count = 0;
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    count += 1;
    for (let n = 0; n < 40; n += 1) {
      const key = `io:${scaleReads}:${n}`;
      assert.equal(await client.incr(key), count);
      assert.equal(await client.get(key), String(count));
    }
    console.log('done');
  }
}

rounds()
  .catch((error) => console.log(String(error).replace(/\s+/g, ' ')))
  .finally(() => client.disconnect());
