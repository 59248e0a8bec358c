#!/usr/bin/env bash
# RocketMQ 5.5.0 delivers a timer message with the property TIMER_OUT_MS. If an application sends that message again with a new
# timer, the send succeeds and the broker ignores the timer. A delay level behaves in the opposite way: the delivered message keeps
# it, so the copy is delayed again without a request. The output seen is $expected below. Needs Java 17 and Maven.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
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
printf '%s\n' listenPort=29876 bindAddress=127.0.0.1 > name-server.conf
printf '%s\n' listenPort=29911 haListenPort=29912 bindAddress=127.0.0.1 brokerIP1=127.0.0.1 brokerName=b namesrvAddr=127.0.0.1:29876 \
  mappedFileSizeCommitLog=16777216 > broker.conf
cat > Probe.java << 'JAVA'
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.*;

public class Probe {
    static final DefaultMQProducer producer = new DefaultMQProducer("shop");
    static final DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("billing");
    static final MessageQueue queue = new MessageQueue("orders", "b", 0);
    static long offset;

    /** Every delay is ten seconds. */
    static Message roundTrip(String what, Message message) throws Exception {
        long sent = System.currentTimeMillis();
        producer.send(message, queue, 20_000);
        Thread.sleep(3_000);
        var received = consumer.pullBlockIfNotFound(queue, "*", offset++, 1).getMsgFoundList().get(0);
        System.out.println("> " + what + ": " + (received.getStoreTimestamp() - sent > 7_000 ? "delayed" : "at once"));
        return received;
    }

    public static void main(String[] arguments) {
        try {
            org.apache.rocketmq.namesrv.NamesrvStartup.main0(new String[] {"-c", "name-server.conf"});
            org.apache.rocketmq.broker.BrokerStartup.main(new String[] {"-c", "broker.conf"});
            producer.start();
            consumer.start();
            producer.createTopic("TBW102", "orders", 1, null);
            Thread.sleep(3_000);
            var message = new Message("orders", "reminder".getBytes());
            message.setDelayTimeSec(10);
            message = roundTrip("timer", message);
            message.setDelayTimeSec(10);
            roundTrip("sent again with a new timer", message);
            message = new Message("orders", "reminder".getBytes());
            message.setDelayTimeLevel(3);
            roundTrip("sent again unchanged", roundTrip("level", message));
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }
}
JAVA
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib > /dev/null
ROCKETMQ_HOME=$dir NAMESRV_ADDR=127.0.0.1:29876 java -XX:TieredStopAtLevel=1 -Duser.home="$dir" -Djava.io.tmpdir="$dir" -cp 'lib/*' \
  --add-opens=java.base/{java.lang,java.nio,sun.nio.ch,jdk.internal.ref,jdk.internal.misc}=ALL-UNNAMED Probe.java | sed -n 's/^> //p' | tee seen
expected="timer: delayed
sent again with a new timer: at once
level: delayed
sent again unchanged: delayed"
diff seen - <<< "$expected"
