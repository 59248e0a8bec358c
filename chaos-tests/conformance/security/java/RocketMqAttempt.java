import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/** An attempt with RocketMQ's Java client. That client does not verify the server's certificate. */
class RocketMqAttempt {
    static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();

    static String roundTrip(Attempts.Attempt attempt) throws Exception {
        var config = ClientConfiguration.newBuilder().setEndpoints(attempt.address()).enableSsl(true).setRequestTimeout(Duration.ofSeconds(10))
            .setCredentialProvider(new StaticSessionCredentialsProvider(attempt.user(), attempt.secret())).build();
        try (var producer = CLIENTS.newProducerBuilder().setClientConfiguration(config).setTopics(attempt.topic()).build()) {
            producer.send(CLIENTS.newMessageBuilder().setTopic(attempt.topic()).setBody(attempt.name().getBytes()).build());
        }
        try (var consumer = CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(config).setConsumerGroup(attempt.name())
            .setSubscriptionExpressions(Map.of(attempt.topic(), FilterExpression.SUB_ALL)).setAwaitDuration(Duration.ofSeconds(5)).build()) {
            for (var deadline = Instant.now().plusSeconds(60); Instant.now().isBefore(deadline); ) {
                for (var message : consumer.receive(32, Duration.ofSeconds(60))) {
                    if (!StandardCharsets.UTF_8.decode(message.getBody()).toString().equals(attempt.name())) continue;
                    consumer.ack(message);
                    return "ok";
                }
            }
            return "timed out";
        }
    }
}
