#!/usr/bin/env bash
# KafkaJS 2.2.4 with Kafka 4.4.0: when an ACL denies a group, FindCoordinator responds with GROUP_AUTHORIZATION_FAILED. KafkaJS
# drops that code and reports a missing coordinator. Output seen:
#   allowed: fetched
#   denied: KafkaJSGroupCoordinatorNotFound: Failed to find group coordinator
# Needs Java 17, Maven and Node.js.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=$dir KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19792}
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
KAFKA_EXTRA=$(printf '%s\n' authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
  allow.everyone.if.no.acl.found=true) "$kafka" start 1 > /dev/null
"$kafka" tool org.apache.kafka.tools.AclCommand --bootstrap-server "$("$kafka" bootstrap)" --add --deny-principal 'User:*' \
  --operation All --group denied > /dev/null
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . kafkajs@2.2.4
node - > seen << 'JS'
const { Kafka, logLevel } = require('kafkajs');

(async () => {
  const admin = new Kafka({ brokers: [`127.0.0.1:${process.env.KAFKA_BASE_PORT}`], logLevel: logLevel.NOTHING, retry: { retries: 8 } }).admin();
  await admin.connect();
  for (const groupId of ['allowed', 'denied']) {
    const result = await admin.fetchOffsets({ groupId }).then(() => 'fetched', (error) => `${error.name}: ${error.message}`);
    console.log(`${groupId}: ${result}`);
  }
  await admin.disconnect();
})();
JS
cat seen
diff seen <(printf '%s\n' 'allowed: fetched' 'denied: KafkaJSGroupCoordinatorNotFound: Failed to find group coordinator')
