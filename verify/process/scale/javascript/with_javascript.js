// KafkaJS produces numbered records until its input ends, and a consumer group reads them.
//
//   node with_javascript.js HOST:PORT,... TOPIC PARTITIONS
//
// Prints a JSON array for each event: ["sent", number] or ["received", partition, offset, number].
import { EventEmitter, once } from "node:events";
import { setTimeout } from "node:timers/promises";
import kafkajs from "kafkajs";

const [brokers, topic, count] = process.argv.slice(2);
const partitions = [...Array(Number(count)).keys()];
const ROUND_MS = 100;
const retry = { retries: 200, maxRetryTime: 500 };
const kafka = new kafkajs.Kafka({ brokers: brokers.split(","), retry, logLevel: kafkajs.logLevel.NOTHING });
const print = (...event) => console.log(JSON.stringify(event));

const ends = partitions.map(() => 0);
const progress = new EventEmitter();
const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 300, sessionTimeout: 6000, heartbeatInterval: 500 });
consumer.on(consumer.events.CRASH, ({ payload }) => {
  if (!payload.restart) {
    console.error(payload.error);
    process.exit(1);
  }
});
await consumer.connect();
await consumer.subscribe({ topic, fromBeginning: true });
await consumer.run({
  eachMessage: async ({ partition, message }) => {
    print("received", partition, Number(message.offset), Number(message.value));
    ends[partition] = Number(message.value) + 1;
    progress.emit("record");
  },
});

const producer = kafka.producer({ idempotent: true, retry, createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
await producer.connect();
process.stdin.resume();
let sent = 0;
for (; !process.stdin.readableEnded; sent++) {
  // KafkaJS repeats a call by broker, and not by partition. If leaders change meanwhile, a call for several partitions
  // can repeat a record with a new sequence number, or omit it.
  for (const partition of partitions) {
    await producer.send({ topic, messages: [{ partition, value: String(sent) }] });
  }
  print("sent", sent);
  await setTimeout(ROUND_MS);
}
while (ends.some((end) => end < sent)) await once(progress, "record");
await Promise.all([producer.disconnect(), consumer.disconnect()]);
