import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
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
 * lite endpoints= topic= topics= inflight=
 * </pre>
 *
 * The topic must be empty. Its consumer group has the same name.
 */
public final class Load extends LoadRun {
    private static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();
    private static final long DELAY_MS = 2_000;
    private static final int MESSAGE_GROUPS = 64;
    private static final int SIMPLE_CONSUMER_THREADS = 8;
    /** The default quota of a consumer. */
    private static final int LITE_TOPICS_PER_CONSUMER = 2_000;
    private static final long SUBSCRIPTION_INTERVAL_MS = 30_000;
    private static final int ATTEMPTS_MAX = 10;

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
            case "lite" -> lite();
            default -> throw new IllegalArgumentException("expected send, push, simple, delay or lite, found " + load);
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

    /** Sends one message to each lite topic, twice. The first pass creates them. The second is measured until its last message has arrived. */
    private String lite() throws Exception {
        int topics = number("topics");
        Set<String> received = ConcurrentHashMap.newKeySet();
        AtomicLong lastNs = new AtomicLong();
        subscribeLite(topics, message -> {
            if (received.add(message.getMessageId().toString())) {
                lastNs.set(System.nanoTime());
            }
            return ConsumeResult.SUCCESS;
        });
        byte[] body = randomBody();
        Producer producer = producer();
        LoadSender sender = new LoadSender(number("inflight"), 0, sequence ->
            producer.sendAsync(CLIENTS.newMessageBuilder().setTopic(topic).setLiteTopic("session-" + sequence).setBody(body).build()));
        Callable<Double> pass = () -> {
            long before = received.size(), startNs = System.nanoTime();
            sender.run(Integer.MAX_VALUE, topics);
            for (int seen = -1; seen < received.size(); ) {
                seen = received.size();
                await(PATIENCE_MS, () -> received.size() >= sender.acknowledged());
            }
            return (received.size() - before) * 1e9 / (lastNs.get() - startNs);
        };
        double createdPerSecond = pass.call();
        int leadIn = received.size();
        System.out.println("measuring");
        double perSecond = pass.call();
        return String.format(Locale.ROOT, "records=%d records_per_s=%.0f created_per_s=%.0f failed=%d missing=%d", received.size() - leadIn,
            perSecond, createdPerSecond, 2 * topics - sender.acknowledged(), Math.max(0, sender.acknowledged() - received.size()));
    }

    private void subscribeLite(int topics, MessageListener listener) throws Exception {
        List<Callable<Void>> subscribers = new ArrayList<>();
        for (int next = 0; next < topics; next += LITE_TOPICS_PER_CONSUMER) {
            LitePushConsumer consumer = CLIENTS.newLitePushConsumerBuilder().setClientConfiguration(configuration()).setConsumerGroup(topic)
                .bindTopic(topic).setConsumptionThreadCount(2).setMessageListener(listener).build();
            clients.add(consumer);
            int first = next, end = Math.min(topics, first + LITE_TOPICS_PER_CONSUMER);
            subscribers.add(() -> {
                for (int number = first; number < end; number++) {
                    subscribeWithRetries(consumer, "session-" + number);
                }
                return null;
            });
        }
        for (Future<Void> subscribed : threads.invokeAll(subscribers)) {
            subscribed.get();
        }
        // A client's periodic list of subscriptions may overtake a new one. The next list restores it.
        Thread.sleep(SUBSCRIPTION_INTERVAL_MS);
    }

    /** RocketMQ's proxy limits the rate of subscriptions. */
    private static void subscribeWithRetries(LitePushConsumer consumer, String name) throws Exception {
        for (int attempt = 1; ; attempt++) {
            try {
                consumer.subscribeLite(name);
                return;
            } catch (ClientException | RuntimeException error) {
                if (attempt == ATTEMPTS_MAX) {
                    throw error;
                }
                Thread.sleep(100L * attempt);
            }
        }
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
