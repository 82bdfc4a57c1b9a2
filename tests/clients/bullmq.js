// BullMQ with default settings. Workers and producers use different nodes.
// Needs CORACLE_PLAIN_PORTS and NODE_PATH; see tests/README.md.
'use strict';
const assert = require('node:assert/strict');
const { randomUUID } = require('node:crypto');
const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');
const { run, test } = require('./cases');

const PATIENCE_MS = 60_000;
const ports = process.env.CORACLE_PLAIN_PORTS.split(' ').map(Number);
const on = (node) => ({ connection: { host: '127.0.0.1', port: ports[node % ports.length] } });

/** Registers a case that gets a new queue, and fails if a part of BullMQ reports an error. */
function withQueue(title, check) {
  test(title, async () => {
    const [name, parts, errors] = [randomUUID(), [], []];
    const own = (part) => {
      parts.push(part.on('error', (error) => errors.push(error.message)));
      return part;
    };
    const queue = own(new Queue(name, on(0)));
    const events = own(new QueueEvents(name, { ...on(0), lastEventId: '0' }));
    try {
      await check({
        queue,
        own,
        work: (node, process, more) => own(new Worker(name, process, { ...on(node), ...more })),
        resultOf: async (job) => (await job).waitUntilFinished(events, PATIENCE_MS),
      });
      assert.deepEqual(errors, []);
    } finally {
      await Promise.all(parts.map((part) => part.close(true)));
    }
  });
}

withQueue('two workers do each job once', async ({ queue, work, resultOf }) => {
  const done = [];
  const double = async ({ data }) => {
    done.push(data.number);
    return 2 * data.number;
  };
  const workers = [1, 2].map((node) => work(node, double, { concurrency: 5 }));
  await Promise.all(workers.map((worker) => worker.waitUntilReady()));
  const numbers = [...Array(40).keys()];
  const jobs = await queue.addBulk(numbers.map((number) => ({ name: 'double', data: { number } })));
  for (const job of jobs) assert.equal(await resultOf(job), 2 * job.data.number);
  assert.deepEqual(done.sort((a, b) => a - b), numbers);
  assert.deepEqual(await queue.getJobCounts('completed', 'active'), { completed: 40, active: 0 });
  assert.equal((await queue.getWorkers()).length, 2);
});

withQueue('jobs run by priority, and after their delay', async ({ queue, work, resultOf }) => {
  const began = Date.now();
  const jobs = await queue.addBulk([
    { name: 'low', opts: { priority: 9 } },
    { name: 'high', opts: { priority: 1 } },
    { name: 'late', opts: { priority: 10, delay: 500 } },
  ]);
  const order = [];
  work(1, async (job) => order.push(job.name));
  await Promise.all(jobs.map(resultOf));
  assert.deepEqual(order, ['high', 'low', 'late']);
  assert.ok(Date.now() - began >= 500);
});

withQueue('a job is retried, and fails after its attempts', async ({ queue, work, resultOf }) => {
  work(1, async (job) => {
    if (job.attemptsMade < job.data.failures) throw new Error('planned');
    return job.attemptsMade;
  });
  const add = (failures) => queue.add('flaky', { failures }, { attempts: 2, backoff: 50 });
  assert.equal(await resultOf(add(1)), 1);
  await assert.rejects(resultOf(add(2)), /planned/);
  assert.equal(await queue.getFailedCount(), 1);
});

withQueue('a parent gets the results of its children', async ({ queue, own, work, resultOf }) => {
  work(2, async (job) => job.data.number ?? Object.values(await job.getChildrenValues()).sort());
  const queueName = queue.name;
  const children = [1, 2, 3].map((number) => ({ name: 'child', queueName, data: { number } }));
  const flow = await own(new FlowProducer(on(1))).add({ name: 'parent', queueName, children });
  assert.deepEqual(await resultOf(flow.job), [1, 2, 3]);
});

withQueue('a queue is paused, cleaned and removed', async ({ queue, work, resultOf }) => {
  await queue.pause();
  await work(1, async () => 'done').waitUntilReady();
  const job = await queue.add('held', {});
  assert.equal(await queue.getCompletedCount(), 0);
  await queue.resume();
  assert.equal(await resultOf(job), 'done');
  assert.deepEqual(await queue.clean(0, 10), [job.id]);
  const delayed = await queue.add('never', {}, { delay: 3_600_000 });
  await queue.obliterate();
  assert.equal(await queue.getJob(delayed.id), undefined);
});

run('bullmq');
