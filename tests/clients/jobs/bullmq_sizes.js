// The scenarios of sizes.py for BullMQ: `bullmq_sizes.js SCENARIO COUNT` prints the seconds that
// the large operation took. The producer and the worker of bullmq_jobs.js use the queue QUEUE_NAME.
'use strict';
const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { FlowProducer, Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const BATCH = 1000;
const HOUR_MS = 3_600_000;
const PATIENCE_MS = 600_000;
const NAME = process.env.QUEUE_NAME;
const { hostname: host, port, pathname } = new URL(process.env.QUEUE_URL);
const connection = { host, port: Number(port), db: Number(pathname.slice(1)) };
const redis = new Redis(connection);

// With the default length, the events of a flow can displace some that the producer has not read.
const busy = new Queue(NAME, { connection, streams: { events: { maxLen: 1_000_000 } } });

const range = (count) => Array.from({ length: count }, (_, index) => index);
const oldIds = (count) => range(count).map((index) => `old-${index}`);

function* batches(items) {
  for (let at = 0; at < items.length; at += BATCH) yield items.slice(at, at + BATCH);
}

async function timed(operation) {
  const began = performance.now();
  const result = await operation();
  console.log((performance.now() - began) / 1000);
  return result;
}

async function countStored(queue, ids) {
  let count = 0;
  for (const some of batches(ids)) count += await redis.exists(some.map((id) => queue.toKey(id)));
  return count;
}

/** Waits until the worker has completed a job, and returns its result. */
async function resultOf({ id }) {
  const end = Date.now() + PATIENCE_MS;
  for (; Date.now() < end; await sleep(20)) {
    const job = await busy.getJob(id);
    assert.equal(job.failedReason, undefined);
    if (job.finishedOn) return job.returnvalue;
  }
  throw new Error(`job ${id} has not finished`);
}

/** Copies a completed job, which is far quicker than running so many. They are two hours old. */
async function addCompleted(count) {
  const [model] = await busy.getCompleted(0, 0);
  const finishedOn = Date.now() - 2 * HOUR_MS;
  const times = { timestamp: finishedOn, processedOn: finishedOn, finishedOn };
  const fields = { ...(await redis.hgetall(busy.toKey(model.id))), ...times };
  const ids = oldIds(count);
  for (const some of batches(ids)) {
    await Promise.all(some.map((id) => redis.hset(busy.toKey(id), fields)));
    await redis.zadd(busy.toKey('completed'), some.flatMap((id) => [finishedOn, id]));
  }
  assert.equal(await countStored(busy, ids), count);
  return ids;
}

async function assertOldJobsAreGone(ids) {
  assert.equal(await countStored(busy, ids), 0, 'old jobs are still stored');
  assert.equal(await redis.zcount(busy.toKey('completed'), 0, Date.now() - HOUR_MS), 0);
}

/** A second queue without a worker, for the operations that would remove the producer's jobs. */
async function backlogOf(count) {
  const queue = new Queue(`${NAME}-backlog`, { connection });
  const ids = oldIds(count);
  for (const some of batches(ids)) {
    await queue.addBulk(some.map((jobId) => ({ name: 'echo', data: {}, opts: { jobId } })));
  }
  assert.equal(await queue.getWaitingCount(), count);
  return [queue, ids];
}

const scenarios = {
  async clean(count) {
    const ids = await addCompleted(count);
    const removed = await timed(() => busy.clean(HOUR_MS, 0, 'completed'));
    assert.equal(removed.length, count);
    assert.ok(removed.sort().join() === ids.sort().join(), 'other jobs were removed');
    await assertOldJobsAreGone(ids);
  },

  /** For the benchmark `scripts`, which has no producer and no worker. */
  async 'clean-alone'(count) {
    const worker = new Worker(NAME, async ({ data }) => data.number, { connection });
    await resultOf(await busy.add('echo', { number: 7 }));
    await worker.close();
    await scenarios.clean(count);
  },

  async 'remove-on-complete'(count) {
    const ids = await addCompleted(count);
    // It keeps exactly as many jobs as the producer has completed so far, so all old ones must go.
    const removeOnComplete = (await busy.getCompletedCount()) - count;
    const add = () => busy.add('echo', { number: 7 }, { removeOnComplete });
    assert.equal(await timed(async () => resultOf(await add())), 7);
    await assertOldJobsAreGone(ids);
    assert.ok((await busy.getCompletedCount()) >= removeOnComplete, 'too many jobs were removed');
  },

  /** Jobs keep arriving. The drain is atomic, so exactly those after some moment remain. */
  async drain(count) {
    const [queue, ids] = await backlogOf(count);
    const other = new Queue(queue.name, { connection });
    const added = [];
    const add = async () => added.push((await other.add('echo', {})).id);
    let isDone = false;
    const keepAdding = async () => {
      for (; !isDone; await sleep(20)) await add();
      await add();
    };
    await add();
    await Promise.all([keepAdding(), timed(() => queue.drain()).then(() => (isDone = true))]);
    const left = (await redis.lrange(queue.toKey('wait'), 0, -1)).reverse();
    assert.ok(left.length > 0 && left.length < added.length, `${left.length} jobs are left`);
    assert.deepEqual(left, added.slice(-left.length));
    assert.equal(await countStored(queue, left), left.length);
    assert.equal(await countStored(queue, [...ids, ...added.slice(0, -left.length)]), 0);
  },

  /** Each job is the only child of the next, so the script finds them one by one. */
  async 'drain-chain'(count) {
    const queue = new Queue(`${NAME}-chain`, { connection });
    const ids = oldIds(count);
    const job = { name: 'echo', queueName: queue.name };
    const [flow] = ids.reduce((children, jobId) => [{ ...job, opts: { jobId }, children }], []);
    await new FlowProducer({ connection }).add(flow);
    assert.equal(await countStored(queue, ids), count);
    await timed(() => queue.drain());
    assert.equal(await countStored(queue, [...ids, 'wait', 'waiting-children']), 0);
  },

  async obliterate(count) {
    const [queue, ids] = await backlogOf(count);
    await timed(() => queue.obliterate());
    assert.equal(await countStored(queue, [...ids, 'wait', 'paused', 'meta', 'events', 'id']), 0);
  },

  async flow(count) {
    // Jobs with a priority come after those without, so the producer's jobs go on.
    const child = { name: 'echo', queueName: NAME, opts: { priority: 1 } };
    const children = range(count).map((number) => ({ ...child, data: { number } }));
    const flows = new FlowProducer({ connection });
    const { job } = await timed(() => flows.add({ name: 'total', queueName: NAME, children }));
    assert.equal(await resultOf(job), (count * (count - 1)) / 2);
    const counts = await job.getDependenciesCount({ processed: true, unprocessed: true });
    assert.deepEqual(counts, { processed: count, unprocessed: 0 });
  },
};

async function main(scenario, count) {
  await busy.waitUntilReady();
  await scenarios[scenario](Number(count));
  assert.equal(await busy.getFailedCount(), 0, 'jobs have failed');
}

main(...process.argv.slice(2)).then(
  () => process.exit(0),
  (error) => {
    console.error(error.message);
    process.exit(1);
  },
);
