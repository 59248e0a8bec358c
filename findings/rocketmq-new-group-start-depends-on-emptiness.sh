#!/usr/bin/env bash
# RocketMQ 5.5.0 starts a new CONSUME_FROM_LAST_OFFSET group at offset 0 of a young queue, but only if the queue has a message.
# For an empty queue it reports no offset, and the Java client then requests the queue's end. A message that arrives between
# the two requests is skipped, although both an earlier and a later one are delivered. The probe sends it from an RPC hook.
# The output seen is $expected below. Needs Java 17 and Maven.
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
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.*;

public class Probe {
    static final DefaultMQProducer producer = new DefaultMQProducer("shop");

    static void send(String topic, String body) {
        try {
            producer.send(new Message(topic, body.getBytes()), new MessageQueue(topic, "b", 0), 20_000);
            Thread.sleep(500);
        } catch (Exception failure) {
            throw new IllegalStateException(failure);
        }
    }

    static void consume(String topic) throws Exception {
        var isFirst = new AtomicBoolean(true);
        var pulling = new CountDownLatch(1);
        var consumer = new DefaultMQPushConsumer("of-" + topic, new RPCHook() {
            public void doBeforeRequest(String address, RemotingCommand request) {
                if (request.getCode() == RequestCode.PULL_MESSAGE && isOwn(request)) pulling.countDown();
            }

            public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
                if (request.getCode() == RequestCode.QUERY_CONSUMER_OFFSET && isOwn(request) && isFirst.getAndSet(false)) send(topic, "2-during");
            }

            boolean isOwn(RemotingCommand request) {
                request.makeCustomHeaderToNet();
                return topic.equals(request.getExtFields().get("topic"));
            }
        });
        var received = new ConcurrentSkipListSet<String>();
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> received.add(new String(message.getBody())));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        pulling.await(60, TimeUnit.SECONDS);
        send(topic, "3-after");
        Thread.sleep(5_000);
        System.out.println("> " + topic + ": " + received);
    }

    public static void main(String[] arguments) {
        try {
            org.apache.rocketmq.namesrv.NamesrvStartup.main0(new String[] {"-c", "name-server.conf"});
            org.apache.rocketmq.broker.BrokerStartup.main(new String[] {"-c", "broker.conf"});
            producer.start();
            producer.createTopic("TBW102", "used", 1, null);
            producer.createTopic("TBW102", "empty", 1, null);
            Thread.sleep(3_000);
            send("used", "1-before");
            consume("used");
            consume("empty");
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
expected="used: [1-before, 2-during, 3-after]
empty: [3-after]"
diff seen - <<< "$expected"
