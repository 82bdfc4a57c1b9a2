// Drives the web console in headless Chromium, against clusters that it starts itself.
// Screenshots go to the folder in SCREENSHOTS.
'use strict';

/* global document, getComputedStyle, getSelection, window */

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { Redis } = require('ioredis');
const { chromium } = require('playwright-core');

const PATIENCE_MS = 60000;
/** No outgoing connection takes a port of this address. */
const ZONES_HOST = '127.0.2.1';
const MARKUP = '<img src=x onerror="window.pwned=1"><script>window.pwned=1</script>&amp;';

/** A browser page on a console, and what goes wrong in it. */
async function openPage(browser, url) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  const mishaps = [];
  page.on('pageerror', (error) => mishaps.push(error.message));
  page.on('request', (it) => it.url().startsWith(url) || mishaps.push(`asks ${it.url()}`));
  page.on('console', (it) => /Failed to load/.test(it.text()) || mishaps.push(it.text()));
  await page.goto(url);
  return { url, page, mishaps };
}

/** A running `coracle demo`, and a browser page on the console whose address it has printed. */
async function startDemo(browser, flags) {
  const demo = spawn(process.env.CORACLE_BINARY, ['demo', '--cores', '0', ...flags]);
  let output = '';
  const ended = once(demo, 'exit');
  const streams = [demo.stdout, demo.stderr];
  streams.forEach((stream) => stream.on('data', (text) => (output += text)));
  const printed = (text) =>
    new Promise((resolve, reject) => {
      const check = () => output.includes(text) && resolve();
      streams.forEach((stream) => stream.on('data', check));
      ended.then(() => reject(new Error(output)));
      check();
    });
  await printed('redis-cli');
  const opened = await openPage(browser, output.match(/Web console: (\S+)/)[1]);
  return {
    ...opened,
    printed,
    output: () => output,
    type: (line) => demo.stdin.write(`${line}\n`),
    ports: [...output.matchAll(/^ *\d +127\.0\.0\.1:(\d+)/gm)].map(([, port]) => Number(port)),
    stop: async () => {
      await opened.page.context().close();
      demo.stdin.end();
      await ended;
    },
  };
}

async function freePorts(host, count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, host));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

/** One node for each letter of `zones`, and a browser page on the console of the first. */
async function startZones(browser, zones) {
  const ports = await freePorts(ZONES_HOST, 4 * zones.length);
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'coracle-console-'));
  const table = [...zones].map((zone, at) => {
    return `--node=${at + 1}=${ZONES_HOST}:${ports.slice(4 * at, 4 * at + 3).join('/')}/all/${zone}`;
  });
  let output = '';
  const nodes = [...zones].map((_, at) => {
    const own = `--id ${at + 1} --bind ${ZONES_HOST} --admin-port ${ports[4 * at + 3]}`;
    const all = '--cluster zones --shard-count 12 --pin false --wal-segment-size 10MiB';
    const flags = [...`${own} ${all}`.split(' '), '--data-dir', path.join(dir, `${at}`), ...table];
    const node = spawn(process.env.CORACLE_BINARY, ['node', ...flags]);
    node.stderr.on('data', (text) => (output += text));
    return { node, ended: once(node, 'exit') };
  });
  const kill = (id) => nodes[id - 1].node.kill('SIGKILL');
  const stop = async () => {
    nodes.forEach((_, at) => kill(at + 1));
    await Promise.all(nodes.map((it) => it.ended));
    fs.rmSync(dir, { recursive: true });
  };
  const url = `http://${ZONES_HOST}:${ports[3]}/`;
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await fetch(`${url}ready`).catch(() => null))?.ok) {
    if (Date.now() > deadline) return stop().then(() => assert.fail(output));
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  const opened = await openPage(browser, url);
  return {
    ...opened,
    kill,
    output: () => output,
    ports: ports.filter((_, at) => at % 4 === 0),
    stop: () => opened.page.context().close().then(stop),
  };
}

const see = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const texts = (page, selector) => page.locator(selector).allTextContents();

function shoot(page, name) {
  const file = path.join(process.env.SCREENSHOTS, `${name}.png`);
  return page.screenshot({ path: file, fullPage: true });
}

async function runCopied(line, variables) {
  const options = { stdio: 'ignore', env: { ...process.env, ...variables } };
  const ctl = spawn('sh', ['-c', line.replace(/^coracle/, '"$CORACLE_BINARY"')], options);
  assert.deepEqual(await once(ctl, 'exit'), [0, null], line);
}

async function inspect(page, name) {
  await page.getByRole('button', { name, exact: true }).click();
  await see(page, '#value h2', name);
  return texts(page, '#value td, #value pre');
}

async function find(page, pattern, first) {
  await page.getByLabel('Pattern').fill(pattern);
  await page.keyboard.press('Enter');
  await see(page, '#found', first);
}

async function logIn(page, user, password) {
  await page.getByLabel('User', { exact: true }).fill(user);
  await page.getByLabel('Password').fill(password);
  await page.keyboard.press('Enter');
}

const OPEN_CASES = {
  async 'a healthy cluster'({ page }) {
    await see(page, '#sentence', 'All 3 nodes are up, all shards serve, and 1 node may fail.');
    assert.equal(await page.locator('#nodes tbody tr').count(), 3);
    assert.equal(await page.locator('#nodes .cores svg').count(), 3);
    await see(page, '.cell', '1');
    assert.equal(await page.locator('.cell').count(), 12);
  },

  async 'charts, slow commands and the last backup'({ page, type, ports }, redis) {
    const configure = async (port, usec) => {
      const node = new Redis({ host: '127.0.0.1', port });
      await node.config('SET', 'slowlog-log-slower-than', usec);
      if (usec === 0) await node.set(MARKUP, MARKUP);
      if (usec === 0) await node.multi().incr('visits').get('page').exec();
      await node.config('SET', 'slowlog-log-slower-than', -1);
      node.disconnect();
    };
    // On a busy machine, the polls of the console would be newer than this command.
    for (const port of ports) await configure(port, -1);
    await configure(ports[2], 0);
    type('backup');
    await see(page, '#figures .card', /Last backup\d+ sago/);
    await see(page, '#slow code', MARKUP);
    await see(page, '#slow code', 'exec: INCR visits; GET page');
    let isDrawn = false;
    const drawn = Promise.all([
      see(page, '#rate .legend', /read [1-9].*write [1-9]/),
      see(page, '#latency .legend', /write [\d.]+ [µm]?s/),
      page.locator('#latency path[d*="L"]').first().waitFor({ state: 'attached' }),
      see(page, '#hot tbody tr:first-child', /^visits\d/),
      see(page, '#nodes tr:last-child .cores small', /^[1-9]\d* %/),
      see(page, '#memory .legend', /node 3 [\d.]+ MiB/),
    ]);
    drawn.catch(() => {}).finally(() => (isDrawn = true));
    while (!isDrawn) await Promise.all([redis.get('visits'), redis.incr('visits')]);
    await drawn;
    await shoot(page, 'healthy');
  },

  async 'queues, clients and users'({ page }, redis) {
    const worker = redis.duplicate({ connectionName: '<b>worker</b>', db: 100 });
    try {
      await worker.rpush(`q${MARKUP}`, 1, 2, 3, 4);
      await worker.blpop(`q${MARKUP}`, 0);
      await worker.xgroup('CREATE', 'orders', 'billing', 0, 'MKSTREAM');
      for (const id of [1, 2, 3]) await worker.xadd('orders', id, 'field', 'value');
      await worker.xreadgroup(...'GROUP billing me COUNT 1 BLOCK 0 STREAMS orders >'.split(' '));
      await worker.rpush('bull:mail:wait', 1);
      for (let box = 0; box < 12; box++) await worker.brpop(`${box}.reply.celery.pidbox`, 0.01);
      worker.bzpopmin('bull:mail:marker', 0).catch(() => {});
      await see(page, '#queues tr', /^db 100 bull:mail:wait11 waiting$/);
      assert.deepEqual(await texts(page, '#queues td:nth-child(2)'), ['3', '2', '1']);
      await see(page, '#queues code', MARKUP);
      await see(page, '#hot code', MARKUP);
      await page.getByRole('link', { name: 'Clients' }).click();
      await see(page, '#users tr', /^defaultonnone needed\d+~\*/);
      await page.getByLabel('Containing').fill('worker');
      await page.keyboard.press('Enter');
      await see(page, '#connections p', /^1 client\.$/);
      await see(page, '#connections tr', /<b>worker<\/b>.*default.*100bzpopmin blocked/);
      await page.getByRole('link', { name: 'Overview' }).click();
      await page.locator('#overview').waitFor();
    } finally {
      worker.disconnect();
    }
  },

  async 'nodes have colours that differ'({ page }) {
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      const colours = await page.evaluate(() =>
        Array.from({ length: 8 }, (_, at) => {
          const probe = document.body.appendChild(document.createElement('i'));
          probe.className = `colour${at}`;
          probe.style.color = 'var(--colour)';
          const { color } = getComputedStyle(probe);
          probe.remove();
          return color.match(/\d+/g);
        }),
      );
      for (const [at, one] of colours.entries()) {
        for (const other of colours.slice(0, at)) {
          const distance = Math.hypot(...one.map((part, index) => part - other[index]));
          assert.ok(distance >= 70, `${colorScheme}: ${one} and ${other}`);
        }
      }
    }
  },

  async 'the keyboard moves on the map, and a refresh keeps the focus'({ page }) {
    await page.locator('.cell').first().focus();
    await page.keyboard.press('End');
    await page.keyboard.press('ArrowLeft');
    await see(page, '#shards .detail', 'Shard 10 is on nodes 1, 2 and 3');
    await page.waitForResponse('**/api/overview');
    await page.keyboard.press('Tab');
    await page.keyboard.press('Enter');
    const copied = await page.evaluate(() => String(getSelection()));
    assert.match(copied, /^coracle ctl \w+ --endpoints 127\.0\.0\.1:\d+$/);
    await runCopied(copied);
  },

  async 'keys of all types, with markup and odd bytes'({ page }, redis) {
    const jobs = Array.from({ length: 120 }, (_, index) => `job ${index}`);
    await redis.rpush('t:list', MARKUP, ...jobs);
    await redis.hset('t:hash', MARKUP, MARKUP);
    await redis.sadd('t:set', MARKUP);
    await redis.zadd('t:zset', 1.5, MARKUP);
    await redis.xadd('t:stream', '1-1', MARKUP, 'x');
    await redis.xgroup('CREATE', 't:stream', MARKUP, 0);
    await redis.set(Buffer.from('t:\xff\x1b\n', 'latin1'), 'right\u202eleft', 'EX', 9000);
    await redis.set('t:long', `${'界'.repeat(6000)}end`);
    await page.getByRole('link', { name: 'Keys' }).click();
    assert.deepEqual(await inspect(page, MARKUP), [MARKUP]);
    await find(page, 't:*', 't:list');
    await see(page, '#found tr', /^t:listlist121$/);
    assert.deepEqual(await inspect(page, 't:hash'), [MARKUP, MARKUP]);
    assert.deepEqual(await inspect(page, 't:set'), [MARKUP]);
    assert.deepEqual(await inspect(page, 't:zset'), [MARKUP, '1.5']);
    const stream = [MARKUP, '0', '0', '1', '1-1', `${MARKUP}: x`];
    assert.deepEqual(await inspect(page, 't:stream'), stream);
    await shoot(page, 'keys');
    assert.deepEqual(await inspect(page, 't:\\xff\\x1b\\x0a'), ['right\\u{202e}left']);
    await see(page, '#value', 'expires in 2 h');
    const [start] = await inspect(page, 't:long');
    await page.locator('#value').getByRole('button', { name: 'Next page' }).click();
    await see(page, '#value pre', 'end');
    assert.equal(start + (await texts(page, '#value pre')), await redis.get('t:long'));
    assert.deepEqual((await inspect(page, 't:list')).slice(0, 4), ['0', MARKUP, '1', 'job 0']);
    await page.locator('#value').getByRole('button', { name: 'Next page' }).click();
    await see(page, '#value tr', '50job 49');
    assert.equal(await page.locator('main img, main script').count(), 0);
    assert.equal(await page.evaluate(() => window.pwned), undefined);
  },

  async 'dark, and on a narrow screen'({ page }) {
    const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    const light = await background();
    await page.emulateMedia({ colorScheme: 'dark' });
    assert.notEqual(await background(), light);
    await page.setViewportSize({ width: 360, height: 720 });
    await find(page, '', MARKUP);
    for (const name of ['Keys', 'Clients', 'Overview']) {
      await page.getByRole('link', { name }).click();
      await page.locator(`#${name.toLowerCase()}`).waitFor();
      await shoot(page, `narrow-${name.toLowerCase()}`);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, name);
    }
    await page.setViewportSize({ width: 1280, height: 720 });
  },

  async 'a leader is killed'({ page, type }) {
    type('kill 1');
    await see(page, '#sentence', 'Node 1 is down; all shards serve, and no more node may fail.');
    assert.ok(!(await texts(page, '.cell')).includes('1'));
    await see(page, '#events', 'Node 1 stopped answering.');
    await see(page, '#marks .lost', 'node 1 lost');
    await shoot(page, 'one-down');
    type('start 1');
    await see(page, '#sentence', 'All 3 nodes are up, all shards serve, and 1 node may fail.');
  },

  async 'a console that nobody has opened shows the past'({ page, ports }) {
    const node = new Redis({ host: '127.0.0.1', port: ports[1] });
    const [, port] = (await node.info('server')).match(/coracle_admin_port:(\d+)/);
    node.disconnect();
    const other = await page.context().newPage();
    await other.goto(`http://127.0.0.1:${port}/`);
    for (const name of ['5 min', '24 hours']) {
      await other.getByRole('button', { name }).click();
      for (const text of ['node 1 lost', 'election']) await see(other, '#marks li', text);
      await see(other, '#rate .legend', 'transaction');
      await other.locator('#disk rect.lost').first().waitFor();
    }
    await other.getByRole('button', { name: '5 min' }).click();
    await other.locator('#cpu rect.lost').last().hover({ force: true });
    await see(other, '#moment', 'Values at');
    await shoot(other, 'history');
    await other.close();
  },

  async 'a node is added'({ page, type, printed, ports }) {
    type('add spare');
    await see(page, '#advice code', 'coracle ctl node add 4 --wait');
    // Events are sampled, and two changes between samples would become one.
    await see(page, '#events', 'node 4 joined as spare');
    await runCopied((await texts(page, '#advice code'))[0]);
    await see(page, '#nodes tr:last-child', /active.* of 9/);
    await see(page, '#events', 'node 4 is now active, 9 shards to move');
    // A move to a node that is down lasts long enough to be seen.
    type('kill 4');
    await printed('node 4 is killed');
    await runCopied(`coracle ctl move 0 2 --endpoints 127.0.0.1:${ports[0]}`);
    await see(page, '#moves', /1 shard moving.*blocked/);
    assert.equal(await page.locator('.cell.moving').count(), 1);
    await shoot(page, 'moving');
  },

  async 'the majority is lost'({ page, type }) {
    type('kill 1\nkill 2');
    await page.reload();
    await see(
      page,
      '#sentence',
      'Node 3 does not reach nodes 1, 2 and 4, so no shard has a majority',
    );
    assert.equal(await page.locator('.cell.lost').count(), 12);
    await shoot(page, 'no-majority');
    await page.getByRole('link', { name: 'Keys' }).click();
    await see(page, '#found .error', /CLUSTERDOWN|TRYAGAIN|does not answer/);
  },

  async 'the node of the console is killed'({ page, type }) {
    type('kill 3');
    await see(page, '#sentence', /Node 3 has not reported since .* out of date/);
    await page.getByRole('link', { name: 'Overview' }).click();
    await page.locator('#overview.stale').waitFor();
    type('start 3');
    await see(page, '#sentence', 'Node 3 does not reach nodes 1, 2 and 4');
  },
};

const ZONE_CASES = {
  async 'a zone may fail'({ page }) {
    const margin = 'all shards serve, and 1 node may fail. 1 zone may fail.';
    await see(page, '#sentence', `All 6 nodes are up, ${margin}`);
  },

  async 'keys, errors and a flush leave their marks'({ page }, redis) {
    await redis.mset(Array.from({ length: 3000 }, (_, at) => [`key${at}`, 'text']).flat());
    await see(page, '#key-count .legend', /node 6 1,\d{3}/);
    let isDrawn = false;
    const drawn = see(page, '#rate .legend', /errors [1-9]/);
    drawn.catch(() => {}).finally(() => (isDrawn = true));
    while (!isDrawn) await assert.rejects(redis.incr('key0'));
    await drawn;
    await redis.flushall();
    await see(page, '#marks .flushes', 'keys flushed through node 3');
    await see(page, '#key-count .legend', /node 6 0/);
    await page.locator('#key-count path.flushes').waitFor();
  },

  async 'a full node is named'({ page }, redis) {
    await redis.config('SET', 'maxmemory', '64mb');
    const fill = async (at) => redis.rpush(`list${at % 64}`, 'x'.repeat(1 << 18));
    await assert.rejects(async () => {
      for (let at = 0; at < 4000; at++) await fill(at);
    }, /OOM/);
    await see(page, '#sentence', 'Memory is full on node 3, and 1 node may fail.');
    await see(page, '#advice', 'raise maxmemory on node 3');
    await shoot(page, 'full-memory');
    await redis.config('SET', 'maxmemory', '1gb');
    await see(page, '#sentence', 'All 6 nodes are up');
  },

  async 'a zone is down'({ page, kill }) {
    [5, 6].forEach(kill);
    const margin = 'no more node may fail. Zones a and b must not fail.';
    await see(page, '#sentence', `Zone c (nodes 5 and 6) is down; all shards serve, and ${margin}`);
    await see(page, '#marks .lost', 'node 6 lost');
    await shoot(page, 'zone-down');
  },
};

const SECURE_CASES = {
  async 'a wrong password shows nothing'({ page, url }) {
    await logIn(page, 'default', 'wrong');
    await see(page, '#login-error', 'The user or the password is wrong.');
    await shoot(page, 'login');
    for (const name of ['overview', 'keys', 'history', 'workload', 'clients']) {
      assert.equal((await page.request.get(`${url}api/${name}`)).status(), 401);
    }
  },

  async 'a visitor has the rights of their user'({ page, url }, redis) {
    await redis.mset('shop:cart', 'apples', 'bank:pin', '1234');
    await redis.acl('SETUSER', 'ops:é', 'on', '>pä:ss', '+@role-monitoring');
    await redis.acl('SETUSER', 'shop', 'on', '>secret', '%R~shop:*', '+@read', '+select');
    await logIn(page, 'ops:é', 'pä:ss');
    await see(page, '#sentence', 'All 3 nodes are up');
    await see(page, '#figures .card', /Certificates3,6\d\d days/);
    const copied = await page.locator('#shards code').textContent();
    assert.match(copied, / --tls --cacert .+ --user 'ops:é'$/);
    await runCopied(copied, { CORACLE_REQUIREPASS: 'pä:ss' });
    await see(page, '#hot', 'NOPERM');
    await page.getByRole('link', { name: 'Clients' }).click();
    await see(page, '#connections td', 'ops:é');
    await see(page, '#users', 'NOPERM');
    const [cookie] = await page.context().cookies();
    assert.deepEqual([cookie.httpOnly, cookie.secure, cookie.sameSite], [true, true, 'Strict']);
    await page.getByRole('link', { name: 'Keys' }).click();
    await see(page, '#found .error', 'NOPERM');
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.locator('#login').waitFor();
    const headers = { Cookie: `${cookie.name}=${cookie.value}` };
    assert.equal((await page.request.get(`${url}api/overview`, { headers })).status(), 401);

    await logIn(page, 'shop', 'secret');
    await see(page, '#sentence', 'This user may not see the state of the cluster.');
    const { cluster, slow, events } = await (await page.request.get(`${url}api/overview`)).json();
    assert.deepEqual([cluster, slow, events], [null, [], []]);
    for (const name of ['history', 'workload']) {
      assert.equal((await page.request.get(`${url}api/${name}`)).status(), 403);
    }
    assert.deepEqual(await inspect(page, 'shop:cart'), ['apples']);
    await page.getByRole('button', { name: 'bank:pin' }).click();
    await see(page, '#value .error', 'NOPERM');
    await redis.acl('DELUSER', 'shop');
    await page.locator('#login').waitFor();
    assert.ok(!(await page.content()).includes('bank:pin'));
    await redis.acl('SETUSER', 'shop', 'on', '>secret', '+@all');
    assert.equal((await page.request.get(`${url}api/overview`)).status(), 401);
  },

  async 'users are listed without their passwords'({ page }, redis) {
    await logIn(page, 'default', redis.options.password);
    await page.getByRole('link', { name: 'Clients' }).click();
    await see(page, '#users tr', /^shopon1 password0.*\+@all$/);
    assert.doesNotMatch(await page.content(), /[\da-f]{64}/);
    await shoot(page, 'clients');
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.locator('#login').waitFor();
    assert.deepEqual(await texts(page, '#clients td'), []);
  },

  async 'logging in needs no majority'({ page, type, printed }) {
    type('kill 1\nkill 2');
    await printed('node 2 is killed');
    await logIn(page, 'ops:é', 'pä:ss');
    await see(page, '#sentence', 'Node 3 does not reach nodes 1 and 2, so no shard has a majority');
  },
};

async function run(demo, cases, optionsOf) {
  const redis = new Redis({ host: '127.0.0.1', port: demo.ports[2], ...optionsOf(demo.output()) });
  redis.on('error', () => {});
  try {
    for (const [name, check] of Object.entries(cases)) {
      try {
        await check(demo, redis);
        assert.deepEqual(demo.mishaps, []);
        console.log(`ok console ${name}`);
      } catch (error) {
        await shoot(demo.page, 'failure');
        console.log(`FAIL console ${name}: ${error.stack}\n${demo.output()}`);
        process.exitCode = 1;
        // Each case begins where the last one has ended.
        return;
      }
    }
  } finally {
    redis.disconnect();
    await demo.stop();
  }
}

async function main() {
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM,
    args: ['--disable-gpu', '--disable-quic'],
  });
  try {
    await run(await startDemo(browser, ['--groups', '12']), OPEN_CASES, () => ({}));
    await run(await startZones(browser, 'aabbcc'), ZONE_CASES, () => ({ host: ZONES_HOST }));
    await run(await startDemo(browser, ['--groups', '3', '--secure']), SECURE_CASES, (output) => {
      const file = (name) =>
        fs.readFileSync(output.match(`CORACLE_${name}='?([^'\n]+)`)[1], 'utf8');
      return { tls: { ca: file('CACERT') }, password: file('REQUIREPASS_FILE').trim() };
    });
  } finally {
    await browser.close();
  }
}

main();
