import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** RocketMQ's classic consumers, and one send of either client: {@code push|pull|send|send-grpc ADDRESS TOPIC}. The group has the topic's name. */
public final class RocketMq {
    private static final byte[] BODY = {'x'};

    public static void main(String[] arguments) throws Exception {
        String address = arguments[1], topic = arguments[2];
        switch (arguments[0]) {
            case "push" -> push(address, topic);
            case "pull" -> pull(address, topic);
            case "send" -> attempt(() -> send(address, topic));
            case "send-grpc" -> attempt(() -> sendGrpc(address, topic));
            default -> throw new IllegalArgumentException("no verb " + arguments[0]);
        }
    }

    private static void push(String address, String topic) throws Exception {
        var consumer = new DefaultMQPushConsumer(topic);
        consumer.setNamesrvAddr(address);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            print(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private static void pull(String address, String topic) throws Exception {
        var consumer = new DefaultLitePullConsumer(topic);
        consumer.setNamesrvAddr(address);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.start();
        while (true) {
            print(consumer.poll());
        }
    }

    private static void print(List<MessageExt> messages) {
        messages.forEach(message -> System.out.println("received " + message.getQueueOffset() + " " + new String(message.getBody())));
    }

    private static Object send(String address, String topic) throws Exception {
        var producer = new DefaultMQProducer(topic);
        producer.setNamesrvAddr(address);
        producer.start();
        return producer.send(new Message(topic, BODY), 60_000);
    }

    private static Object sendGrpc(String address, String topic) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var configuration = ClientConfiguration.newBuilder().setEndpoints(address).setRequestTimeout(Duration.ofMinutes(1)).build();
        var producer = provider.newProducerBuilder().setClientConfiguration(configuration).build();
        return producer.send(provider.newMessageBuilder().setTopic(topic).setBody(BODY).build());
    }

    private static void attempt(Callable<Object> send) {
        try {
            System.out.println(send.call());
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                System.err.println("the message is not acknowledged: " + cause);
            }
        }
        Runtime.getRuntime().halt(0);
    }
}
