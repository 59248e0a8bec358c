#!/usr/bin/env bash
# rocketmq-client 4.9.8 (Java) treats an error response to QUERY_CONSUMER_OFFSET (request 14) as a missing offset, whatever
# the code. With the default settings, a push consumer then starts at the end of the queue and commits that offset, so one transient
# error skips the backlog. Version 5.5.0 retries. The scripted broker has a queue that ends at 100 and a group at offset 40. It
# responds to the first query with the code shown, and to later queries with the offset.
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
    <dependency><groupId>org.apache.rocketmq</groupId><artifactId>rocketmq-client</artifactId><version>${client}</version></dependency>
  </dependencies>
</project>
XML
cat > Probe.java << 'JAVA'
import io.netty.channel.ChannelHandlerContext;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.remoting.netty.*;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** The name server and the broker, on one port. */
public class Probe implements NettyRequestProcessor {
    static final DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("billing");
    static final CompletableFuture<String> pulled = new CompletableFuture<>(), committed = new CompletableFuture<>();
    static final AtomicInteger nextCode = new AtomicInteger();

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
            case 14 -> {
                int code = nextCode.getAndSet(0);
                if (code != 0) return RemotingCommand.createResponseCommand(code, "try again later");
                response.addExtField("offset", "40");
            }
            case 30 -> response.addExtField("offset", "100"); // The end of the queue.
            case 11 -> { // A pull at the end finds nothing. Any other is held, so the consumer stays where it started.
                String offset = fields.get("queueOffset");
                if (!pulled.complete(offset) || !offset.equals("100")) return null;
                response.setCode(19);
                for (String name : "nextBeginOffset maxOffset".split(" ")) response.addExtField(name, "100");
                for (String name : "minOffset suggestWhichBrokerId".split(" ")) response.addExtField(name, "0");
            }
            case 15 -> committed.complete(fields.get("commitOffset"));
            default -> { }
        }
        return response;
    }

    public static void main(String[] arguments) {
        try {
            nextCode.set(switch (arguments[0]) { case "SYSTEM_ERROR" -> 1; case "SYSTEM_BUSY" -> 2; default -> 0; });
            NettyServerConfig config = new NettyServerConfig();
            try (var free = new java.net.ServerSocket(0)) { config.setListenPort(free.getLocalPort()); }
            NettyRemotingServer server = new NettyRemotingServer(config);
            server.registerDefaultProcessor(new Probe(), Executors.newSingleThreadExecutor());
            server.start();
            consumer.setNamesrvAddr("127.0.0.1:" + config.getListenPort());
            consumer.subscribe("orders", "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
            consumer.start();
            System.out.println("pulls from " + pulled.get(60, TimeUnit.SECONDS) + ", commits " + committed.get(60, TimeUnit.SECONDS));
        } catch (Exception failure) {
            failure.printStackTrace();
        }
        System.exit(committed.isDone() ? 0 : 1);
    }
}
JAVA
for version in 4.9.8 5.5.0; do
  mvn -q -B dependency:copy-dependencies -Dclient="$version" -DoutputDirectory="$version" > /dev/null
  for code in SUCCESS SYSTEM_ERROR SYSTEM_BUSY; do
    result=$(java -Duser.home="$dir" -cp "$version/*" Probe.java "$code" | tail -n 1)
    echo "$version, $code: $result" | tee -a seen
  done
done
expected="4.9.8, SUCCESS: pulls from 40, commits 40
4.9.8, SYSTEM_ERROR: pulls from 100, commits 100
4.9.8, SYSTEM_BUSY: pulls from 100, commits 100
5.5.0, SUCCESS: pulls from 40, commits 40
5.5.0, SYSTEM_ERROR: pulls from 40, commits 40
5.5.0, SYSTEM_BUSY: pulls from 40, commits 40"
diff seen - <<< "$expected"
