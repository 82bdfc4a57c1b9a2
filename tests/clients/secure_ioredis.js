// ioredis over TLS, as the user with limited rights that secure.py describes.
'use strict';
const assert = require('node:assert/strict');
const fs = require('node:fs');
const Redis = require('ioredis');
const { run, test } = require('./cases');

const host = '127.0.0.1';
const [plain, core] = [process.env.CORACLE_PLAIN_PORTS, process.env.CORACLE_CORE_PORTS]
  .map((ports) => Number(ports.split(' ')[0]));
const tls = { ca: fs.readFileSync(process.env.CORACLE_CACERT) };
const login = { username: 'shop', password: process.env.SHOP_PASSWORD, tls };

async function check(client, name) {
  try {
    for (let i = 0; i < 50; i += 1) {
      assert.equal(await client.incr(`shop:${name}:${i}`), 1);
    }
    await assert.rejects(client.get('other'), /NOPERM/);
    await assert.rejects(client.publish('other', 'text'), /NOPERM/);
  } finally {
    client.disconnect();
  }
}

test('works on a plain port, within its rights', () => check(
  new Redis(`rediss://shop:${login.password}@${host}:${plain}`, { tls }),
  'plain',
));

test('works as a cluster client, within its rights', () => check(
  new Redis.Cluster([{ host, port: core }], { redisOptions: login }),
  'cores',
));

run('secure ioredis');
