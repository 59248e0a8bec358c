#!/usr/bin/env bash
# The PullConsumer of the Python package rocketmq 0.4.4 keeps one offset per topic and queue id, without the broker's name. On a
# topic with two RocketMQ 5.5.0 masters, it starts the second broker's queue where the first one ended. It skips half of the messages
# without an error. The output seen is $expected below. Needs Java 17, Maven and Python 3 on x86-64.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2> /dev/null; wait 2> /dev/null; rm -rf "$dir"' EXIT
cd "$dir"
cat > pom.xml << 'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>probe</groupId><artifactId>probe</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.rocketmq</groupId><artifactId>rocketmq-broker</artifactId><version>5.5.0</version></dependency>
    <dependency><groupId>org.apache.rocketmq</groupId><artifactId>rocketmq-namesrv</artifactId><version>5.5.0</version></dependency>
  </dependencies>
</project>
XML
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib > /dev/null
python3 -m venv venv && venv/bin/pip -q install rocketmq==0.4.4
export ROCKETMQ_HOME=$dir NAMESRV_ADDR=127.0.0.1:29876

# start CLASS PORT
start() {
  printf '%s\n' "listenPort=$2" "haListenPort=$(($2 + 1))" "brokerName=b$2" {bindAddress,brokerIP1}=127.0.0.1 > "$2.conf"
  java -Xmx512m -XX:TieredStopAtLevel=1 -Duser.home="$dir/$2" -Djava.io.tmpdir="$dir" -cp 'lib/*' \
    --add-opens=java.base/{java.lang,java.nio,sun.nio.ch,jdk.internal.ref,jdk.internal.misc}=ALL-UNNAMED \
    "org.apache.rocketmq.$1" -c "$2.conf" > "$2.log" 2>&1 &
  timeout 120 sh -c "until grep -qs 'boot success' $2.log; do sleep 1; done"
}
start namesrv.NamesrvStartup 29876
start broker.BrokerStartup 29911
start broker.BrokerStartup 29921

HOME=$dir venv/bin/python -u - << 'PY' | tee seen
import os, time
from rocketmq.client import Message, Producer, PullConsumer

producer, consumer = Producer("shop", timeout=20000), PullConsumer("billing")
producer.set_namesrv_addr(os.environ["NAMESRV_ADDR"])
producer.start()
# Every master has 16 queues of the topic with the cluster's name.
for number in range(32):
    message = Message("DefaultCluster")
    message.set_body(str(number))
    producer.send_sync(message)
time.sleep(3)
consumer.set_namesrv_addr(os.environ["NAMESRV_ADDR"])
consumer.start()
print("pulled", sum(1 for _ in consumer.pull("DefaultCluster")), "of 32")
os._exit(0)
PY
expected="pulled 16 of 32"
diff seen - <<< "$expected"
