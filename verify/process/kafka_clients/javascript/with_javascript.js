// Tests a Kafka API with kafkajs over TLS: SASL, records, a rebalance, transactions, admin calls.
//
//   KAFKA_PASSWORD=... node with_javascript.js HOST:PORT,... AUTHORITY.pem USER [transactions]
//
// Exits with 1 at the first failure.
import assert from "node:assert/strict";
import { EventEmitter, on } from "node:events";
import { readFileSync } from "node:fs";
import kafkajs from "kafkajs";

const { CompressionTypes, ConfigResourceTypes, Kafka, Partitioners, logLevel } = kafkajs;
const [brokers, authority, username, part] = process.argv.slice(2);
const WAIT_MS = 60_000;

function client(mechanism, password = process.env.KAFKA_PASSWORD) {
  return new Kafka({
    brokers: brokers.split(","),
    ssl: { ca: [readFileSync(authority)] },
    sasl: { mechanism, username, password },
    connectionTimeout: WAIT_MS,
    authenticationTimeout: WAIT_MS,
    logLevel: logLevel.ERROR,
  });
}

const kafka = client("scram-sha-256");
const admin = kafka.admin();

async function create(topic, numPartitions = 1) {
  assert(await admin.createTopics({ topics: [{ topic, numPartitions, replicationFactor: 3 }], timeout: WAIT_MS }));
  return topic;
}

async function connectProducer(settings = {}) {
  const producer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner, ...settings });
  await producer.connect();
  return producer;
}

// Joins the group with the topic's name. Returns the consumer, and functions for its next record and next assignment.
async function join(topic) {
  const consumer = kafka.consumer({ groupId: topic, heartbeatInterval: 300, maxWaitTimeInMs: 300 });
  const events = new EventEmitter();
  const [record, share] = ["record", "share"].map((name) => {
    const queue = on(events, name);
    return async () => (await queue.next()).value[0];
  });
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => events.emit("share", payload.memberAssignment[topic]));
  consumer.on(consumer.events.CRASH, ({ payload }) => events.emit("error", payload.error));
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => events.emit("record", message) });
  return { consumer, record, share };
}

async function committed(groupId, topic) {
  const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] });
  return partitions[0].offset;
}

async function sasl() {
  for (const mechanism of ["plain", "scram-sha-256", "scram-sha-512"]) {
    const accepted = client(mechanism).admin();
    await accepted.connect();
    assert.equal((await accepted.describeCluster()).brokers.length, brokers.split(",").length);
    await accepted.disconnect();
    await assert.rejects(client(mechanism, "wrong").admin().connect(), { name: "KafkaJSSASLAuthenticationError" });
  }
}

async function records() {
  const [topic, producer] = [await create("js-records"), await connectProducer()];
  const sent = Array.from({ length: 40 }, (_, n) => ({
    key: Buffer.from(`key-${n}`),
    value: Buffer.from(`value-${n}`),
    headers: { number: Buffer.from(`${n}`) },
    timestamp: `${Date.now() + 1000 * n}`,
  }));
  await producer.send({ topic, messages: sent.slice(0, 20) });
  const [report] = await producer.send({ topic, messages: sent.slice(20), compression: CompressionTypes.GZIP });
  assert.equal(report.baseOffset, "20");
  const member = await join(topic);
  for (const expected of sent) {
    const { key, value, headers, timestamp } = await member.record();
    assert.deepEqual({ key, value, headers, timestamp }, expected);
  }
  const found = await admin.fetchTopicOffsetsByTimestamp(topic, Number(sent[30].timestamp));
  assert.deepEqual(found, [{ partition: 0, offset: "30" }]);
  await Promise.all([member.consumer.disconnect(), producer.disconnect()]);
}

async function rebalance() {
  const [topic, producer] = [await create("js-group", 2), await connectProducer()];
  const first = await join(topic);
  assert.equal((await first.share()).length, 2);
  const second = await join(topic);
  const [partition] = await second.share();
  assert.deepEqual(await first.share(), [1 - partition]);
  const [group] = (await admin.describeGroups([topic])).groups;
  assert.deepEqual([group.state, group.members.length], ["Stable", 2]);
  await producer.send({ topic, messages: ["committed", "left over"].map((value) => ({ value, partition })) });
  assert.equal(`${(await second.record()).value}`, "committed");
  await second.consumer.commitOffsets([{ topic, partition, offset: "1" }]);
  await second.consumer.disconnect();
  assert.equal(`${(await first.record()).value}`, "left over");
  await Promise.all([first.consumer.disconnect(), producer.disconnect()]);
}

async function transactions() {
  const topic = await create("js-transactions");
  const begin = async (producer, value, offset) => {
    const transaction = await producer.transaction();
    await transaction.send({ topic, messages: [{ value }] });
    await transaction.sendOffsets({
      consumerGroupId: "js-copy",
      topics: [{ topic, partitions: [{ partition: 0, offset }] }],
    });
    return transaction;
  };
  const old = await connectProducer({ transactionalId: topic });
  await (await begin(old, "first", "1")).commit();
  await (await begin(old, "aborted", "2")).abort();
  assert.equal(await committed("js-copy", topic), "1");
  const fenced = await begin(old, "fenced", "3");
  const successor = await connectProducer({ transactionalId: topic });
  await (await begin(successor, "last", "4")).commit();
  await assert.rejects(fenced.commit(), { type: "INVALID_PRODUCER_EPOCH" });
  assert.equal(await committed("js-copy", topic), "4");
  const member = await join(topic);
  for (const value of ["first", "last"]) assert.equal(`${(await member.record()).value}`, value);
  await Promise.all([member.consumer.disconnect(), old.disconnect(), successor.disconnect()]);
}

// Changes the topic of `records`. Runs alone, since kafkajs requests the metadata of every topic that it has used.
async function administration() {
  const topic = "js-records";
  assert.equal(await admin.createTopics({ topics: [{ topic }] }), false);
  const resource = { type: ConfigResourceTypes.TOPIC, name: topic };
  await admin.alterConfigs({ resources: [{ ...resource, configEntries: [{ name: "retention.ms", value: "600000" }] }] });
  const { resources } = await admin.describeConfigs({ resources: [{ ...resource, configNames: ["retention.ms"] }] });
  assert.equal(resources[0].configEntries[0].configValue, "600000");
  await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: "5" }] });
  assert.deepEqual(await admin.fetchTopicOffsets(topic), [{ partition: 0, offset: "40", high: "40", low: "5" }]);
  const listed = async () => (await admin.listGroups()).groups.some(({ groupId }) => groupId === "js-group");
  assert(await listed());
  await admin.deleteGroups(["js-group"]);
  assert(!(await listed()));
  await admin.createPartitions({ topicPartitions: [{ topic, count: 3 }], timeout: WAIT_MS });
  await admin.deleteTopics({ topics: [topic], timeout: WAIT_MS });
}

await admin.connect();
if (part === "transactions") {
  await transactions();
} else {
  await Promise.all([sasl(), records(), rebalance()]);
  await administration();
}
await admin.disconnect();
