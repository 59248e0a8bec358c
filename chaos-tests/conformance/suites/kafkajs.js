// Scenarios with KafkaJS, which uses old request versions: node kafkajs.js BOOTSTRAP SASL_BOOTSTRAP [TEST]
const assert = require('assert');
const { setTimeout: sleep } = require('timers/promises');
const { AclOperationTypes, AclPermissionTypes, AclResourceTypes, CompressionTypes, ConfigResourceTypes, Kafka, logLevel,
  ResourcePatternTypes } = require('kafkajs');

const [bootstrap, saslBootstrap, ...only] = process.argv.slice(2);
const TEST_LIMIT_MS = 150_000;
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING, retry: { retries: 8 } });
const admin = kafka.admin();

const numbered = (count, prefix = 'v') => Array.from({ length: count }, (_, n) => ({ key: `k${n}`, value: `${prefix}${n}` }));
const values = (messages) => messages.map((message) => message.value.toString());
const sum = (items, field) => items.reduce((total, item) => total + Math.max(0, Number(item[field])), 0);

async function until(condition, seconds) {
  const deadline = Date.now() + seconds * 1000;
  while (!(await condition()) && Date.now() < deadline) await sleep(100);
  return condition();
}

// KafkaJS does not retry if a broker lacks the new topic's metadata, so this function waits for it.
async function create(topic, numPartitions) {
  await admin.createTopics({ waitForLeaders: false, topics: [{ topic, numPartitions, replicationFactor: 1 }] });
  assert(await until(async () => (await admin.listTopics()).includes(topic), 20), 'the topic is not listed');
  await sleep(500);
}

async function connected(client) {
  await client.connect();
  return client;
}

async function produce(topic, messages, producerOptions = {}, sendOptions = {}) {
  const producer = await connected(kafka.producer(producerOptions));
  await producer.send({ topic, messages, ...sendOptions });
  await producer.disconnect();
}

// Returns a running consumer that adds messages to `received`. Its group id defaults to the topic name.
async function subscribe(topic, received, consumerOptions = {}, runOptions = {}) {
  const consumer = await connected(kafka.consumer({ groupId: topic, ...consumerOptions }));
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => received.push(message), ...runOptions });
  return consumer;
}

// Returns `count` messages and any that follow at once, or those that arrive before the timeout.
async function consume(topic, count, consumerOptions = {}) {
  const received = [];
  const consumer = await subscribe(topic, received, consumerOptions);
  await until(() => received.length >= count, 40);
  await sleep(1000);
  await consumer.disconnect();
  return received;
}

const transactionalProducer = (topic) =>
  connected(kafka.producer({ transactionalId: topic, maxInFlightRequests: 1, idempotent: true, retry: { retries: 5 } }));

async function listTopicsAs(mechanism, username, password) {
  const options = { brokers: saslBootstrap.split(','), sasl: { mechanism, username, password }, logLevel: logLevel.NOTHING };
  const client = await connected(new Kafka({ ...options, retry: { retries: 1 } }).admin());
  await client.listTopics();
  await client.disconnect();
}

// Each test gets a unique topic name.
const tests = {
  async admin_create_list_delete(topic) {
    const partitionCount = async () => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length;
    await create(topic, 5);
    assert.equal(await partitionCount(), 5);
    await admin.createPartitions({ topicPartitions: [{ topic, count: 7 }] });
    assert(await until(async () => (await partitionCount()) === 7, 10), 'no new partitions');
    await admin.deleteTopics({ topics: [topic] });
    assert(await until(async () => !(await admin.listTopics()).includes(topic), 10), 'the topic is still listed');
  },

  async admin_configs(topic) {
    const resource = { type: ConfigResourceTypes.TOPIC, name: topic };
    const shown = async () => {
      const described = await admin.describeConfigs({ resources: [{ ...resource, configNames: ['retention.ms'] }] });
      return described.resources[0].configEntries[0].configValue;
    };
    await create(topic, 3);
    await admin.alterConfigs({ resources: [{ ...resource, configEntries: [{ name: 'retention.ms', value: '123456789' }] }] });
    assert(await until(async () => (await shown()) === '123456789', 10), 'the new value is not shown');
  },

  async admin_offsets_groups(topic) {
    await create(topic, 2);
    await produce(topic, numbered(20));
    await consume(topic, 20);
    assert.equal(sum(await admin.fetchTopicOffsets(topic), 'high'), 20);
    assert.equal(sum((await admin.fetchOffsets({ groupId: topic, topics: [topic] }))[0].partitions, 'offset'), 20);
    assert((await admin.listGroups()).groups.some((group) => group.groupId === topic));
    assert.equal((await admin.describeGroups([topic])).groups[0].state, 'Empty');
    await admin.resetOffsets({ groupId: topic, topic, earliest: true });
    await admin.deleteGroups([topic]);
    assert.equal(sum(await admin.fetchTopicOffsetsByTimestamp(topic, 0), 'offset'), 0);
  },

  async admin_acls(topic) {
    const acl = {
      resourceType: AclResourceTypes.TOPIC, resourceName: topic, resourcePatternType: ResourcePatternTypes.LITERAL,
      principal: `User:${topic}`, host: '*', operation: AclOperationTypes.READ, permissionType: AclPermissionTypes.ALLOW,
    };
    const count = async () => (await admin.describeAcls(acl)).resources.length;
    await admin.createAcls({ acl: [acl] });
    assert(await until(async () => (await count()) === 1, 10), 'the ACL is not shown');
    await admin.deleteAcls({ filters: [acl] });
    assert(await until(async () => (await count()) === 0, 10), 'the ACL is still shown');
  },

  async admin_delete_records(topic) {
    await create(topic, 1);
    await produce(topic, numbered(10));
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '4' }] });
    assert.equal((await admin.fetchTopicOffsets(topic))[0].low, '4');
  },

  async produce_consume_headers_keys(topic) {
    await create(topic, 1);
    await produce(topic, [{ key: 'a', value: 'x', headers: { text: 'v', bytes: Buffer.from([0, 1]) } }, { key: 'b', value: null }]);
    const received = await consume(topic, 2);
    assert.deepEqual(received.map((message) => message.key.toString()), ['a', 'b']);
    assert.deepEqual(received[0].headers, { text: Buffer.from('v'), bytes: Buffer.from([0, 1]) });
    assert.strictEqual(received[1].value, null);
  },

  async acks_0_1_all(topic) {
    await create(topic, 1);
    for (const acks of [0, 1, -1]) await produce(topic, numbered(5), {}, { acks });
    assert.equal((await consume(topic, 15)).length, 15);
  },

  async gzip(topic) {
    await create(topic, 1);
    await produce(topic, numbered(500), {}, { compression: CompressionTypes.GZIP });
    assert.deepEqual(values(await consume(topic, 500)), values(numbered(500)));
  },

  async idempotent(topic) {
    await create(topic, 3);
    await produce(topic, numbered(300), { idempotent: true, maxInFlightRequests: 1 });
    assert.deepEqual(values(await consume(topic, 300)).sort(), values(numbered(300)).sort());
  },

  async transaction_commit_abort(topic) {
    await create(topic, 2);
    const producer = await transactionalProducer(topic);
    for (const end of ['commit', 'abort']) {
      const transaction = await producer.transaction();
      await transaction.send({ topic, messages: numbered(10, end) });
      await transaction[end]();
    }
    await producer.disconnect();
    assert.deepEqual(values(await consume(topic, 10)).sort(), values(numbered(10, 'commit')));
    assert.equal((await consume(topic, 20, { groupId: `${topic}-uncommitted`, readUncommitted: true })).length, 20);
  },

  async transaction_send_offsets(topic) {
    await create(topic, 1);
    const producer = await transactionalProducer(topic);
    const transaction = await producer.transaction();
    await transaction.send({ topic, messages: numbered(3) });
    await transaction.sendOffsets({ consumerGroupId: topic, topics: [{ topic, partitions: [{ partition: 0, offset: '2' }] }] });
    await transaction.commit();
    await producer.disconnect();
    const committed = async () => (await admin.fetchOffsets({ groupId: topic, topics: [topic] }))[0].partitions[0].offset;
    assert(await until(async () => (await committed()) === '2', 10), 'the offset is not committed');
    assert.deepEqual(values(await consume(topic, 1)), ['v2']);
  },

  async transaction_fences_old_producer(topic) {
    await create(topic, 1);
    const fenced = await (await transactionalProducer(topic)).transaction();
    await fenced.send({ topic, messages: numbered(1, 'old') });
    const current = await (await transactionalProducer(topic)).transaction();
    await current.send({ topic, messages: numbered(1, 'new') });
    await assert.rejects(fenced.send({ topic, messages: numbered(1, 'old') }).then(() => fenced.commit()));
    await current.commit();
    assert.deepEqual(values(await consume(topic, 1)), ['new0']);
  },

  async group_two_members_rebalance(topic) {
    await create(topic, 6);
    const [ofFirst, ofSecond] = [[], []];
    const first = await subscribe(topic, ofFirst, { rebalanceTimeout: 10_000 });
    const second = await subscribe(topic, ofSecond, { rebalanceTimeout: 10_000 });
    const distinct = () => new Set(values([...ofFirst, ...ofSecond])).size;
    await sleep(8000);
    await produce(topic, numbered(300));
    assert(await until(() => distinct() === 300, 30), 'not all messages have come');
    assert(ofFirst.length > 0 && ofSecond.length > 0, 'one member got everything');
    await first.disconnect();
    await produce(topic, numbered(60, 'later'));
    assert(await until(() => distinct() === 360, 40), 'the remaining member did not take over');
    await second.disconnect();
  },

  async seek_pause_resume(topic) {
    await create(topic, 1);
    await produce(topic, numbered(20));
    const received = [];
    const consumer = await subscribe(topic, received);
    assert(await until(() => received.length === 20, 20), 'not all messages have come');
    consumer.seek({ topic, partition: 0, offset: '15' });
    assert(await until(() => received.length === 25, 20), 'nothing has come after the seek');
    assert.equal(received[20].offset, '15');
    consumer.pause([{ topic }]);
    await sleep(6000); // Waits for the fetch in flight to complete.
    await produce(topic, numbered(3));
    await sleep(3000);
    assert.equal(received.length, 25);
    consumer.resume([{ topic }]);
    assert(await until(() => received.length === 28, 20), 'nothing has come after the resume');
    await consumer.disconnect();
  },

  async commit_and_resume(topic) {
    await create(topic, 1);
    await produce(topic, numbered(10));
    const received = [];
    const consumer = await subscribe(topic, received, {}, { autoCommit: false });
    await until(() => received.length >= 10, 20);
    await consumer.commitOffsets([{ topic, partition: 0, offset: '6' }]);
    await consumer.disconnect();
    assert.deepEqual(values(await consume(topic, 4)), ['v6', 'v7', 'v8', 'v9']);
  },

  sasl_plain: () => listTopicsAs('plain', 'admin', 'admin-secret'),
  sasl_scram256: () => listTopicsAs('scram-sha-256', 'scram', 'scram-secret'),
  sasl_scram512: () => listTopicsAs('scram-sha-512', 'scram', 'scram-secret'),
  sasl_bad_password: () => assert.rejects(listTopicsAs('plain', 'admin', 'wrong'), { name: 'KafkaJSSASLAuthenticationError' }),
};

async function runAll(names) {
  for (let name; (name = names.shift()); ) {
    try {
      const limit = sleep(TEST_LIMIT_MS).then(() => assert.fail('the test does not end'));
      await Promise.race([tests[name](`kafkajs-${name}-${Date.now()}`.replaceAll('_', '-')), limit]);
      console.log(`PASS ${name}`);
    } catch (error) {
      console.log(`FAIL ${name}\n# ${String(error.message).replaceAll('\n', ' ')}`);
      console.error(name, error);
    }
  }
}

// Clients that a failed test has left behind must not abort the run.
process.on('unhandledRejection', (error) => console.error(error));
const names = Object.keys(tests).filter((name) => only.length === 0 || only.includes(name));
Promise.all([runAll(names), runAll(names), runAll(names)]).then(() => process.exit(0));
