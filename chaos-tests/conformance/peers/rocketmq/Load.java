import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumerBuilder;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.ProducerBuilder;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/**
 * The load tool of `cargo xtask bench`, on RocketMQ's gRPC client in plaintext. It prints lines "RESULT name=value …".
 *
 * <pre>
 * Load produce endpoints= topic= n= size= inflight= [mode=normal|fifo|delay|tx] [rate=] [seconds=] [repeat=] [warmup=]
 * Load push|simple endpoints= topic= group= n=
 * Load delay endpoints= topic= group= n= rate= inflight=
 * </pre>
 */
public final class Load {
    private static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();
    private static final long DELAY_MS = 2_000;
    private static final int MESSAGE_GROUPS = 64;
    private static final int SIMPLE_CONSUMER_THREADS = 8;

    private final Map<String, String> settings = new HashMap<>();
    private final ClientConfiguration configuration;
    private final String topic;

    private Load(String[] arguments) {
        for (int index = 1; index < arguments.length; index++) {
            String[] pair = arguments[index].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        topic = settings.get("topic");
        configuration = ClientConfiguration.newBuilder().setEndpoints(settings.get("endpoints")).enableSsl(false).build();
    }

    public static void main(String[] arguments) {
        int status = 0;
        try {
            Load load = new Load(arguments);
            switch (arguments[0]) {
                case "produce" -> load.produce();
                case "push" -> load.push();
                case "simple" -> load.simple();
                case "delay" -> load.delay();
                default -> throw new IllegalArgumentException("expected produce, push, simple or delay, found " + arguments[0]);
            }
        } catch (Exception error) {
            error.printStackTrace();
            status = 1;
        }
        Runtime.getRuntime().halt(status); // Closing the clients can take many seconds.
    }

    private int number(String name, int otherwise) {
        return settings.containsKey(name) ? Integer.parseInt(settings.get(name)) : otherwise;
    }

    private ProducerBuilder producer() {
        return CLIENTS.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic);
    }

    private PushConsumerBuilder pushConsumer() {
        return CLIENTS.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(settings.get("group"))
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL));
    }

    private void produce() throws Exception {
        String mode = settings.getOrDefault("mode", "normal");
        int inFlight = number("inflight", 64);
        byte[] body = new byte[number("size", 100)];
        new Random(1).nextBytes(body);
        Producer producer = mode.equals("tx")
            ? producer().setTransactionChecker(half -> TransactionResolution.COMMIT).build()
            : producer().build();
        ExecutorService transactions = Executors.newFixedThreadPool(inFlight);
        LoadSender sender = new LoadSender(inFlight, number("rate", 0), sequence -> {
            MessageBuilder message = CLIENTS.newMessageBuilder().setTopic(topic).setBody(body);
            return switch (mode) {
                case "fifo" -> producer.sendAsync(message.setMessageGroup("g" + sequence % MESSAGE_GROUPS).build());
                case "delay" -> producer.sendAsync(message.setDeliveryTimestamp(System.currentTimeMillis() + DELAY_MS).build());
                case "tx" -> CompletableFuture.runAsync(() -> sendAndCommit(producer, message.build()), transactions);
                default -> producer.sendAsync(message.build());
            };
        });
        if (number("warmup", 0) > 0) {
            sender.run("warmup", number("warmup", 0), 0);
        }
        for (int round = 0; round < number("repeat", 1); round++) {
            sender.run("RESULT", number("n", 0), number("seconds", 0));
        }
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

    private void push() throws Exception {
        Received received = new Received();
        pushConsumer().setConsumptionThreadCount(20).setMaxCacheMessageCount(4096).setMessageListener(message -> {
            received.add(message);
            return ConsumeResult.SUCCESS;
        }).build();
        received.await(number("n", 0));
        System.out.println("RESULT " + received.figures());
    }

    private void simple() throws Exception {
        SimpleConsumer consumer = CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(configuration)
            .setConsumerGroup(settings.get("group")).setAwaitDuration(Duration.ofSeconds(5))
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).build();
        Received received = new Received();
        AtomicLong acked = new AtomicLong(), failedAcks = new AtomicLong(), failedReceives = new AtomicLong(), lastAckNs = new AtomicLong();
        Runnable receive = () -> {
            while (true) {
                try {
                    for (MessageView message : consumer.receive(32, Duration.ofSeconds(60))) {
                        received.add(message);
                        consumer.ackAsync(message).whenComplete((ignored, error) -> {
                            lastAckNs.set(System.nanoTime());
                            (error == null ? acked : failedAcks).incrementAndGet();
                        });
                    }
                } catch (ClientException | RuntimeException error) {
                    if (failedReceives.incrementAndGet() < 3) {
                        System.out.println("  receive: " + error.getMessage());
                    }
                }
            }
        };
        for (int thread = 0; thread < SIMPLE_CONSUMER_THREADS; thread++) {
            new Thread(receive).start();
        }
        received.await(number("n", 0));
        for (int wait = 0; wait < 1000 && acked.get() + failedAcks.get() < received.count.get(); wait++) {
            Thread.sleep(5);
        }
        System.out.printf(Locale.ROOT, "RESULT %s acked_s=%.0f ack_failed=%d receive_failed=%d%n", received.figures(),
            acked.get() * 1e9 / Math.max(1, lastAckNs.get() - received.firstNs.get()), failedAcks.get(), failedReceives.get());
    }

    /** Sends delayed messages at a fixed rate, and measures how long after their delivery time they arrive. */
    private void delay() throws Exception {
        int count = number("n", 0);
        String run = System.nanoTime() + " ";
        LoadSender.Samples lateness = new LoadSender.Samples(2 * count);
        AtomicLong early = new AtomicLong();
        pushConsumer().setMessageListener(message -> {
            long nowMs = System.currentTimeMillis();
            String body = StandardCharsets.US_ASCII.decode(message.getBody()).toString();
            if (body.startsWith(run)) {
                long lateMs = nowMs - Long.parseLong(body.substring(run.length()));
                early.addAndGet(lateMs < 0 ? 1 : 0);
                lateness.add(lateMs * 1_000_000);
            }
            return ConsumeResult.SUCCESS;
        }).build();
        Thread.sleep(3000); // Until the consumer has its assignment.
        Producer producer = producer().build();
        new LoadSender(number("inflight", 64), number("rate", 0), sequence -> {
            long dueMs = System.currentTimeMillis() + DELAY_MS;
            byte[] body = (run + dueMs).getBytes(StandardCharsets.US_ASCII);
            return producer.sendAsync(CLIENTS.newMessageBuilder().setTopic(topic).setBody(body).setDeliveryTimestamp(dueMs).build());
        }).run("sending", count, 0);
        for (long endMs = System.currentTimeMillis() + DELAY_MS + 15_000; lateness.count() < count && System.currentTimeMillis() < endMs; ) {
            Thread.sleep(10);
        }
        System.out.printf("RESULT lateness sent=%d received=%d early=%d %s%n", count, lateness.count(), early.get(), lateness.figures());
    }

    /** Counts messages; the rate is taken from the first to the last. */
    private static final class Received {
        private static final long FIRST_LIMIT_NS = 30_000_000_000L;
        private static final long IDLE_LIMIT_NS = 10_000_000_000L;

        final AtomicLong count = new AtomicLong(), firstNs = new AtomicLong(), lastNs = new AtomicLong();
        final Set<String> ids = ConcurrentHashMap.newKeySet();

        void add(MessageView message) {
            long nowNs = System.nanoTime();
            firstNs.compareAndSet(0, nowNs);
            lastNs.set(nowNs);
            ids.add(message.getMessageId().toString());
            count.incrementAndGet();
        }

        /** Returns when so many messages have come, or when no more come. */
        void await(long wanted) throws InterruptedException {
            long startNs = System.nanoTime();
            while (count.get() < wanted
                && System.nanoTime() < (count.get() == 0 ? startNs + FIRST_LIMIT_NS : lastNs.get() + IDLE_LIMIT_NS)) {
                Thread.sleep(5);
            }
        }

        String figures() {
            return String.format(Locale.ROOT, "received=%d unique=%d msg_s=%.0f", count.get(), ids.size(),
                count.get() * 1e9 / Math.max(1, lastNs.get() - firstNs.get()));
        }
    }
}
