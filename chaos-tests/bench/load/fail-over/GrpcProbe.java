import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/** The probe on RocketMQ's Java client for gRPC. Each consumer has its own group. There are no tuned settings. */
public final class GrpcProbe extends Probe {
    private final ClientServiceProvider provider = ClientServiceProvider.loadService();

    public static void main(String[] arguments) throws Exception {
        new GrpcProbe().run(arguments);
    }

    @Override
    Callable<Boolean> producer(String addresses, String topic, boolean isTuned) throws ClientException {
        var producer = provider.newProducerBuilder().setClientConfiguration(config(addresses)).build();
        return () -> producer.send(provider.newMessageBuilder().setTopic(topic).setBody(BODY).build()) != null;
    }

    @Override
    void startConsumer(String addresses, String topic, boolean isTuned, Runnable onSuccess) throws ClientException {
        provider.newPushConsumerBuilder()
            .setClientConfiguration(config(addresses))
            .setConsumerGroup("probe-" + System.nanoTime())
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                onSuccess.run();
                return ConsumeResult.SUCCESS;
            }).build();
    }

    private static ClientConfiguration config(String addresses) {
        return ClientConfiguration.newBuilder().setEndpoints(addresses).build();
    }
}
