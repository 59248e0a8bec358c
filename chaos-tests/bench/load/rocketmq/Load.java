import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.MessageListener;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/**
 * The load tool on RocketMQ's gRPC client, in plaintext. LoadRun.java describes its input and output.
 *
 * <pre>
 * send endpoints= topic= seconds= inflight= [type=normal|fifo|transaction] [rate=]
 * push|simple endpoints= topic= seconds= inflight=
 * delay endpoints= topic= seconds= inflight= rate=
 * </pre>
 *
 * The topic must be empty. Its consumer group has the same name.
 */
public final class Load extends LoadRun {
    private static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();
    private static final long DELAY_MS = 2_000;
    private static final int MESSAGE_GROUPS = 64;
    private static final int SIMPLE_CONSUMER_THREADS = 8;

    public static void main(String[] arguments) {
        serve(Load::new);
    }

    @Override
    String measure(String load) throws Exception {
        return switch (load) {
            case "send" -> send();
            case "push" -> push();
            case "simple" -> simple();
            case "delay" -> delay();
            default -> throw new IllegalArgumentException("expected send, push, simple or delay, found " + load);
        };
    }

    private ClientConfiguration configuration() {
        return ClientConfiguration.newBuilder().setEndpoints(settings.get("endpoints")).enableSsl(false).build();
    }

    private Producer producer() throws ClientException {
        Producer producer = CLIENTS.newProducerBuilder().setClientConfiguration(configuration()).setTopics(topic)
            .setTransactionChecker(half -> TransactionResolution.COMMIT).build();
        clients.add(producer);
        return producer;
    }

    private void startPushConsumer(MessageListener listener) throws ClientException {
        clients.add(CLIENTS.newPushConsumerBuilder().setClientConfiguration(configuration()).setConsumerGroup(topic)
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).setConsumptionThreadCount(20)
            .setMaxCacheMessageCount(4096).setMessageListener(listener).build());
    }

    @Override
    LoadSender sender() throws ClientException {
        String type = settings.getOrDefault("type", "normal");
        byte[] body = randomBody();
        Producer producer = producer();
        return new LoadSender(number("inflight"), number("rate"), sequence -> {
            MessageBuilder message = CLIENTS.newMessageBuilder().setTopic(topic).setBody(body);
            return switch (type) {
                case "fifo" -> producer.sendAsync(message.setMessageGroup("g" + sequence % MESSAGE_GROUPS).build());
                case "transaction" -> CompletableFuture.runAsync(() -> sendAndCommit(producer, message.build()), threads);
                default -> producer.sendAsync(message.build());
            };
        });
    }

    /** The half message and its commit count as one send. */
    private static void sendAndCommit(Producer producer, Message message) {
        try {
            Transaction transaction = producer.beginTransaction();
            producer.send(message, transaction);
            transaction.commit();
        } catch (ClientException error) {
            throw new IllegalStateException(error);
        }
    }

    private String push() throws Exception {
        int backlog = fill(seconds);
        AtomicLong consumed = new AtomicLong();
        startPushConsumer(message -> {
            consumed.incrementAndGet();
            return ConsumeResult.SUCCESS;
        });
        return measureConsumer(consumed, backlog);
    }

    /** A message counts when its acknowledgement has succeeded. */
    private String simple() throws Exception {
        int backlog = fill(seconds);
        SimpleConsumer consumer = CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(configuration()).setConsumerGroup(topic)
            .setAwaitDuration(Duration.ofSeconds(5)).setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).build();
        clients.add(consumer);
        AtomicLong acknowledged = new AtomicLong(), failed = new AtomicLong();
        Runnable receive = () -> {
            while (!threads.isShutdown()) {
                try {
                    for (MessageView message : consumer.receive(32, Duration.ofSeconds(60))) {
                        consumer.ackAsync(message).whenComplete((ignored, error) -> (error == null ? acknowledged : failed).incrementAndGet());
                    }
                } catch (ClientException | RuntimeException error) {
                    failed.incrementAndGet();
                }
            }
        };
        for (int thread = 0; thread < SIMPLE_CONSUMER_THREADS; thread++) {
            threads.execute(receive);
        }
        return measureConsumer(acknowledged, backlog) + " failed=" + failed.get();
    }

    /** Sends delayed messages at a fixed rate, and measures how long after their delivery time they arrive. */
    private String delay() throws Exception {
        int rate = number("rate");
        LoadSender.Samples lateness = new LoadSender.Samples(rate * seconds);
        AtomicLong early = new AtomicLong(), measuredFromMs = new AtomicLong(Long.MAX_VALUE);
        startPushConsumer(message -> {
            long dueMs = Long.parseLong(StandardCharsets.US_ASCII.decode(message.getBody()).toString());
            if (dueMs >= measuredFromMs.get()) {
                long lateMs = System.currentTimeMillis() - dueMs;
                early.addAndGet(lateMs < 0 ? 1 : 0);
                lateness.add(lateMs * 1_000_000);
            }
            return ConsumeResult.SUCCESS;
        });
        Producer producer = producer();
        LoadSender sender = new LoadSender(number("inflight"), rate, sequence -> {
            long dueMs = System.currentTimeMillis() + DELAY_MS;
            byte[] body = Long.toString(dueMs).getBytes(StandardCharsets.US_ASCII);
            return producer.sendAsync(CLIENTS.newMessageBuilder().setTopic(topic).setBody(body).setDeliveryTimestamp(dueMs).build());
        });
        // The consumer gets its assignment during the lead-in and the first delay.
        sender.run(LEAD_IN_SECONDS);
        int leadIn = sender.acknowledged();
        Thread.sleep(1); // No message of the lead-in has the delivery time of a measured one.
        measuredFromMs.set(System.currentTimeMillis() + DELAY_MS);
        System.out.println("measuring");
        sender.run(seconds);
        int sent = sender.acknowledged() - leadIn;
        await(DELAY_MS + PATIENCE_MS, () -> lateness.count() >= sent);
        return String.format(Locale.ROOT, "records=%d missing=%d early=%d %s", sent, sent - lateness.count(), early.get(),
            lateness.figures("late_"));
    }
}
