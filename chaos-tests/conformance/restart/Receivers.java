import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/**
 * Receivers NAME_SERVERS GRPC_ENDPOINTS: ordered consumers for the topics of Senders.
 * It prints "received BODY" for each delivery, and "queues BROKER/ID ..." every second, until it is killed.
 */
public class Receivers {
    static final int ROUTE_INTERVAL_MS = 1000;

    public static void main(String[] args) throws Exception {
        var classic = new DefaultMQPushConsumer("classic");
        classic.setNamesrvAddr(args[0]);
        // The default of 30 s may outlast the test.
        classic.setPollNameServerInterval(ROUTE_INTERVAL_MS);
        classic.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        classic.subscribe("normal", "*");
        classic.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            messages.forEach(message -> System.out.println("received " + new String(message.getBody())));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        classic.start();
        ClientServiceProvider.loadService().newPushConsumerBuilder()
            .setClientConfiguration(ClientConfiguration.newBuilder().setEndpoints(args[1]).build())
            .setConsumerGroup("grpc")
            .setSubscriptionExpressions(Map.of("fifo", FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                System.out.println("received " + StandardCharsets.UTF_8.decode(message.getBody()));
                return ConsumeResult.SUCCESS;
            }).build();
        while (true) {
            var queues = classic.fetchSubscribeMessageQueues("normal").stream().map(queue -> queue.getBrokerName() + "/" + queue.getQueueId());
            System.out.println("queues " + queues.sorted().collect(Collectors.joining(" ")));
            Thread.sleep(ROUTE_INTERVAL_MS);
        }
    }
}
