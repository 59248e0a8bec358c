#!/usr/bin/env bash
# rocketmq-client 5.5.0 (Java): DefaultMQPushConsumer.setPullTimeDelayMillsWhenException does not change the delay after a failed pull.
# The delay stays at the default of 1 s, whatever the getter returns. Only the setter of getDefaultMQPushConsumerImpl() changes it.
# The scripted broker responds to each pull with SYSTEM_BUSY and measures the shortest gap between four pulls.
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
    <dependency><groupId>org.apache.rocketmq</groupId><artifactId>rocketmq-client</artifactId><version>5.5.0</version></dependency>
  </dependencies>
</project>
XML
cat > Probe.java << 'JAVA'
import io.netty.channel.ChannelHandlerContext;
import java.util.concurrent.*;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.remoting.netty.*;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** The name server and the broker, on one port. */
public class Probe implements NettyRequestProcessor {
    static final DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("billing");
    static final BlockingQueue<Long> pulls = new LinkedBlockingQueue<>();

    public boolean rejectRequest() { return false; }

    public RemotingCommand processRequest(ChannelHandlerContext connection, RemotingCommand request) throws Exception {
        var fields = request.getExtFields();
        RemotingCommand response = RemotingCommand.createResponseCommand(0, null);
        switch (request.getCode()) {
            case 105 -> { // The route: only "orders" exists.
                if (!fields.get("topic").equals("orders")) return RemotingCommand.createResponseCommand(17, "no such topic");
                response.setBody("""
                    {"brokerDatas": [{"cluster": "c", "brokerName": "b", "brokerAddrs": {0: "%s"}}], "filterServerTable": {},
                     "queueDatas": [{"brokerName": "b", "perm": 6, "readQueueNums": 1, "writeQueueNums": 1}]}
                    """.formatted(consumer.getNamesrvAddr()).getBytes());
            }
            case 38 -> response.setBody("{\"consumerIdList\": [\"%s\"]}".formatted(consumer.buildMQClientId()).getBytes());
            case 14 -> response.addExtField("offset", "0");
            case 11 -> {
                pulls.add(System.nanoTime());
                return RemotingCommand.createResponseCommand(2, "try again later");
            }
            default -> { }
        }
        return response;
    }

    public static void main(String[] arguments) {
        try {
            if (arguments[0].equals("consumer")) consumer.setPullTimeDelayMillsWhenException(100);
            else consumer.getDefaultMQPushConsumerImpl().setPullTimeDelayMillsWhenException(100);
            NettyServerConfig config = new NettyServerConfig();
            try (var free = new java.net.ServerSocket(0)) { config.setListenPort(free.getLocalPort()); }
            NettyRemotingServer server = new NettyRemotingServer(config);
            server.registerDefaultProcessor(new Probe(), Executors.newSingleThreadExecutor());
            server.start();
            consumer.setNamesrvAddr("127.0.0.1:" + config.getListenPort());
            consumer.subscribe("orders", "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
            consumer.start();
            long previous = pulls.poll(60, TimeUnit.SECONDS), gap = Long.MAX_VALUE;
            for (int i = 0; i < 3; i++) {
                long next = pulls.poll(60, TimeUnit.SECONDS);
                gap = Math.min(gap, next - previous);
                previous = next;
            }
            String delay = gap < 5e8 ? "under 0.5" : "" + Math.round(gap / 1e9);
            System.out.println("getter " + consumer.getPullTimeDelayMillsWhenException() + " ms, gap " + delay + " s");
            System.exit(0);
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }
}
JAVA
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib > /dev/null
for target in consumer implementation; do
  result=$(java -Duser.home="$dir" -cp "lib/*" Probe.java "$target" | tail -n 1)
  echo "100 ms set on the $target: $result" | tee -a seen
done
expected="100 ms set on the consumer: getter 100 ms, gap 1 s
100 ms set on the implementation: getter 1000 ms, gap under 0.5 s"
diff seen - <<< "$expected"
