// An attempt with KafkaJS. It takes the arguments of clients.py.
const { readFileSync } = require('node:fs');
const { Kafka, logLevel } = require('kafkajs');

const [address, mechanism, username, secret, topic, name, ca] = process.argv.slice(2);

function security() {
  const ssl = { ca: readFileSync(ca) };
  if (mechanism === 'certificate') return { ssl: { ...ssl, cert: readFileSync(`${secret}.crt`), key: readFileSync(`${secret}.key`) } };
  const oauthBearerProvider = async () => ({ value: readFileSync(secret, 'utf8') });
  return { ssl, sasl: { mechanism: mechanism.toLowerCase(), username, password: secret, oauthBearerProvider } };
}

async function attempt() {
  const limits = { connectionTimeout: 10000, retry: { retries: 2 } };
  const kafka = new Kafka({ brokers: address.split(','), logLevel: logLevel.NOTHING, ...limits, ...security() });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages: [{ value: name }] });
  const consumer = kafka.consumer({ groupId: name, maxWaitTimeInMs: 500 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const position = await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
    const eachMessage = async ({ partition, message }) => {
      if (String(message.value) === name) resolve({ topic, partition, offset: message.offset });
    };
    consumer.run({ autoCommit: false, eachMessage }).catch(reject);
  });
  await consumer.commitOffsets([position]);
  await consumer.disconnect();
  return 'ok';
}

const limit = new Promise((resolve) => setTimeout(resolve, 60000, 'timed out'));
Promise.race([attempt().catch((error) => `${error.name}: ${error.message}`), limit]).then((outcome) => {
  console.log(outcome);
  process.exit(0);
});
