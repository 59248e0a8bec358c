#!/usr/bin/env bash
# RocketMQ 5.5.0 reports no lag for a group while a message that the group has failed waits for its retry. The message enters the group's
# retry topic only when it is due. So a lag of 0 does not show that a group has processed what it has
# received. The output seen is $expected below. Needs Java 17 and Maven.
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
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

public class Probe {
    public static void main(String[] arguments) {
        try {
            org.apache.rocketmq.namesrv.NamesrvStartup.main0(new String[] {"-c", "name-server.conf"});
            org.apache.rocketmq.broker.BrokerStartup.main(new String[] {"-c", "broker.conf"});
            var producer = new DefaultMQProducer("shop");
            producer.start();
            producer.createTopic("TBW102", "orders", 1, null);
            Thread.sleep(3_000);
            producer.send(new Message("orders", "order".getBytes()), 20_000);
            var deliveries = new AtomicInteger();
            var consumer = new DefaultMQPushConsumer("billing");
            consumer.subscribe("orders", "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                context.setDelayLevelWhenNextConsume(5); // One minute.
                return deliveries.incrementAndGet() == 1 ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            var admin = producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
            for (int round = 0; round < 2; round++) {
                Thread.sleep(50_000);
                var stats = admin.getConsumeStats("127.0.0.1:29911", "billing", 20_000);
                System.out.println("> deliveries " + deliveries + ", lag " + stats.computeTotalDiff());
            }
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
expected="deliveries 1, lag 0
deliveries 2, lag 0"
diff seen - <<< "$expected"
