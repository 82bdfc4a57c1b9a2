// connect-redis, keyv, rate-limiter-flexible and redlock on plain ports.
// Needs CORACLE_PLAIN_PORTS and NODE_PATH; see tests/README.md.
'use strict';
const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { once } = require('node:events');
const http = require('node:http');
const { setTimeout: sleep } = require('node:timers/promises');
const { createKeyv } = require('@keyv/redis');
const { RedisStore } = require('connect-redis');
const session = require('express-session');
const IoRedis = require('ioredis');
const { RateLimiterRedis, RateLimiterRes } = require('rate-limiter-flexible');
const { createClient } = require('redis');
const Redlock = require('redlock');
const { run, test } = require('./cases');

const urls = process.env.CORACLE_PLAIN_PORTS.split(' ').map((port) => `redis://127.0.0.1:${port}`);
const range = (length) => [...Array(length).keys()];

/** Each gives a client for every node. They stay open until the process exits. */
const drivers = {
  'node-redis': () => Promise.all(urls.map((url) => createClient({ url }).connect())),
  ioredis: async () => urls.map((url) => new IoRedis(url)),
};

async function waitUntil(what, condition) {
  const end = Date.now() + 30_000;
  while (!(await condition())) {
    assert.ok(Date.now() < end, `not within 30 s: ${what}`);
    await sleep(20);
  }
}

async function sessionStores() {
  const prefix = `sess:${randomUUID()}:`;
  return (await drivers['node-redis']()).map((client) => new RedisStore({ client, prefix }));
}

/** Serves the number of a session's visits, and ends the session at /logout. Returns the URL. */
async function serveVisits(store) {
  const sessions = session({ store, secret: 'test', resave: false, saveUninitialized: false });
  const server = http.createServer((request, response) => sessions(request, response, (error) => {
    if (error) return response.end(String(error));
    if (request.url === '/logout') return request.session.destroy(() => response.end());
    request.session.visits = (request.session.visits ?? 0) + 1;
    return response.end(String(request.session.visits));
  }));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

test('connect-redis: a session follows its user from node to node', async () => {
  const sites = await Promise.all((await sessionStores()).map(serveVisits));
  let cookie = '';
  const visit = async (number, path = '/') => {
    const response = await fetch(sites[number % sites.length] + path, { headers: { cookie } });
    cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie;
    return response.text();
  };
  for (const number of range(6)) assert.equal(await visit(number), String(number + 1));
  await visit(0, '/logout');
  assert.equal(await visit(1), '1');
});

test('connect-redis: all, length and clear', async () => {
  const stores = await sessionStores();
  const wanted = range(30).map((user) => ({ user, id: `id${user}` }));
  for (const { id, user } of wanted) await stores[0].set(id, { user });
  assert.deepEqual((await stores.at(-1).all()).sort((a, b) => a.user - b.user), wanted);
  assert.equal(await stores[0].length(), 30);
  await stores.at(-1).clear();
  assert.equal(await stores[0].length(), 0);
});

/** Without `throwOnErrors`, keyv treats an error like a missing key. */
const keyv = (url, namespace) => createKeyv(url, { namespace, throwOnErrors: true });

test('keyv: setMany, getMany, hasMany and deleteMany', async () => {
  const namespace = randomUUID();
  const [here, there] = [urls[0], urls.at(-1)].map((url) => keyv(url, namespace));
  const keys = range(30).map((number) => `many${number}`);
  const values = range(30).map((number) => ({ number }));
  await here.setMany(keys.map((key, at) => ({ key, value: values[at], ttl: 100_000 })));
  assert.deepEqual(await there.getMany([...keys, 'none']), [...values, undefined]);
  assert.equal(await here.deleteMany(keys.slice(10)), true);
  assert.deepEqual(await there.hasMany(keys), range(30).map((number) => number < 10));
});

test('keyv: iterator and clear keep to their namespace', async () => {
  const [cleared, kept] = range(2).map(() => keyv(urls[0], randomUUID()));
  await kept.set('key0', 'kept');
  for (const number of range(20)) await cleared.set(`key${number}`, number);
  const values = async () => {
    const found = new Set();
    for await (const [, value] of cleared.iterator()) found.add(value);
    return found;
  };
  assert.deepEqual(await values(), new Set(range(20)));
  await cleared.clear();
  assert.deepEqual(await values(), new Set());
  assert.equal(await kept.get('key0'), 'kept');
});

/** Whether a limiter admits one more. It rejects both for its limit and for errors of the store. */
const admits = (limiter) => limiter.consume('user').then(() => true, (refusal) => {
  if (refusal instanceof RateLimiterRes) return false;
  throw refusal;
});

for (const [driver, connect] of Object.entries(drivers)) {
  const limiters = async (options) => {
    const useRedisPackage = driver === 'node-redis';
    const common = { keyPrefix: randomUUID(), useRedisPackage, ...options };
    return (await connect()).map((storeClient) => new RateLimiterRedis({ storeClient, ...common }));
  };

  test(`rate-limiter-flexible on ${driver}: exact for concurrent requests`, async () => {
    const all = await limiters({ points: 20, duration: 3600 });
    const admitted = await Promise.all(range(36).map((number) => admits(all[number % all.length])));
    assert.equal(admitted.filter(Boolean).length, 20);
    const { consumedPoints, msBeforeNext } = await all[0].get('user');
    assert.equal(consumedPoints, 36);
    assert.ok(msBeforeNext > 0 && msBeforeNext <= 3_600_000, `${msBeforeNext} ms are left`);
  });

  test(`rate-limiter-flexible on ${driver}: block and delete`, async () => {
    const all = await limiters({ points: 5, duration: 3600 });
    await all[0].block('user', 100);
    assert.equal(await admits(all.at(-1)), false);
    assert.equal(await all[0].delete('user'), true);
    assert.equal((await all.at(-1).consume('user')).remainingPoints, 4);
  });
}

/** Hands over a Redlock for two nodes. It takes errors for refusals, so they are looked for. */
async function withRedlocks(use) {
  const clients = await drivers.ioredis();
  const redlocks = [clients[0], clients.at(-1)].map((one) => new Redlock([one], { retryCount: 0 }));
  const errors = [];
  redlocks.forEach((redlock) => redlock.on('clientError', (error) => errors.push(error.message)));
  try {
    await use(...redlocks, clients[0]);
  } finally {
    assert.deepEqual(errors, []);
  }
}

const REFUSED = { name: 'LockError' };

test('redlock: one holder, extend and unlock', () => withRedlocks(async (here, there, client) => {
  const resource = randomUUID();
  const lock = await here.lock(resource, 100_000);
  await assert.rejects(there.lock(resource, 100_000), REFUSED);
  await lock.extend(500_000);
  assert.ok((await client.pttl(resource)) > 400_000, 'it is extended');
  await lock.unlock();
  await (await there.lock(resource, 100_000)).unlock();
}));

test('redlock: a lock on several resources', () => withRedlocks(async (here, there, client) => {
  const resources = range(8).map(() => randomUUID());
  const lock = await here.lock(resources, 100_000);
  assert.deepEqual(await client.mget(resources), resources.map(() => lock.value));
  await assert.rejects(there.lock([randomUUID(), resources.at(-1)], 100_000), REFUSED);
  await lock.unlock();
  assert.equal(await client.exists(resources), 0);
}));

test('redlock: an expired lock is lost', () => withRedlocks(async (here, there, client) => {
  const resource = randomUUID();
  const late = await here.lock(resource, 100_000);
  await client.pexpire(resource, 50);
  await waitUntil('the lock expires', async () => (await client.exists(resource)) === 0);
  const successor = await there.lock(resource, 100_000);
  await assert.rejects(late.extend(100_000), REFUSED);
  await assert.rejects(late.unlock(), REFUSED);
  assert.equal(await client.get(resource), successor.value);
}));

run('node');
