import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Scenarios with RocketMQ's gRPC client for Java, on topics with default configs: RocketMqGrpc.java ENDPOINT [TEST]. */
public class RocketMqGrpc {
    static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();
    static final String RUN = "java-" + System.currentTimeMillis() + "-";
    static final Map<String, Test> TESTS = new LinkedHashMap<>();
    static ClientConfiguration configuration;

    interface Body {
        void run(Fixture fixture) throws Exception;
    }

    record Test(String messageType, Body body) {}

    static void test(String name, String messageType, Body body) {
        TESTS.put(name, new Test(messageType, body));
    }

    /** The slow tests come first, so that they overlap with the others. */
    static void defineTests() {
        test("transaction_check_commits", "TRANSACTION", f -> {
            f.checkResult = TransactionResolution.COMMIT;
            f.producer.send(f.message("t").build(), f.producer.beginTransaction());
            expect(List.of("t"), texts(f.take(1, 100)));
            check(f.checks.get() > 0, "the message was delivered without a check");
        });
        test("transaction_commit", "TRANSACTION", f -> {
            Transaction transaction = f.producer.beginTransaction();
            f.producer.send(f.message("t").build(), transaction);
            expect(List.of(), texts(f.take(1, 4)));
            transaction.commit();
            expect(List.of("t"), texts(f.take(1, 20)));
        });
        test("transaction_rollback", "TRANSACTION", f -> {
            Transaction transaction = f.producer.beginTransaction();
            f.producer.send(f.message("t").build(), transaction);
            transaction.rollback();
            expect(List.of(), texts(f.take(1, 10)));
        });
        test("invisible_time_expires", "NORMAL", f -> {
            SendReceipt receipt = f.send(f.message("x"));
            f.hold(10);
            expect(List.of(), texts(f.take(1, 1)));
            MessageView again = only(f.take(1, 40));
            expect(receipt.getMessageId(), again.getMessageId());
            expect(2, again.getDeliveryAttempt());
        });
        test("invisible_time_shortened", "NORMAL", f -> {
            f.send(f.message("x"));
            MessageView held = f.hold(120);
            long changedMs = now();
            f.consumer().changeInvisibleDuration(held, Duration.ofSeconds(10));
            only(f.take(1, 50));
            check(now() > changedMs + 8000, "the message came early");
        });
        test("late_ack_fails_or_counts", "NORMAL", f -> {
            f.send(f.message("x"));
            MessageView held = f.hold(10);
            Thread.sleep(11_000);
            boolean isRejected = errorOf(() -> f.ack(held)).isPresent();
            expect(isRejected ? List.of("x") : List.of(), texts(f.take(1, 30)));
        });
        test("fields_round_trip", "NORMAL", f -> {
            SendReceipt receipt = f.send(f.message("h\u00e9\u4e2d").setTag("paid").setKeys("k1", "k2").addProperty("color", "red"));
            MessageView message = only(f.take(1, 20));
            expect(receipt.getMessageId(), message.getMessageId());
            expect("h\u00e9\u4e2d", text(message));
            expect(Optional.of("paid"), message.getTag());
            expect(Set.of("k1", "k2"), Set.copyOf(message.getKeys()));
            expect("red", message.getProperties().get("color"));
            expect(1, message.getDeliveryAttempt());
            check(Math.abs(message.getBornTimestamp() - now()) < 60_000, "born at " + message.getBornTimestamp());
            expect(List.of(), texts(f.take(1, 6)));
        });
        test("hundred_once_each", "NORMAL", f -> {
            var sends = numbers(100).stream().map(body -> f.producer.sendAsync(f.message(body).build()));
            CompletableFuture.allOf(sends.toArray(CompletableFuture[]::new)).get(30, TimeUnit.SECONDS);
            expect(numbers(100), sorted(texts(f.take(100, 40))));
        });
        test("fifo_order", "FIFO", f -> {
            List<String> groups = List.of("a", "b", "c");
            for (String body : numbers(20)) {
                for (String group : groups) {
                    f.send(f.message(body).setMessageGroup(group));
                }
            }
            List<MessageView> received = f.take(60, 60);
            for (String group : groups) {
                expect(numbers(20), texts(received.stream().filter(message -> message.getMessageGroup().get().equals(group)).toList()));
            }
        });
        test("delay", "DELAY", f -> {
            f.consumer();
            long dueMs = now() + 5000;
            f.send(f.message("d").setDeliveryTimestamp(dueMs));
            MessageView message = only(f.take(1, 25));
            check(now() > dueMs - 1000 && now() < dueMs + 10_000, "the message came " + (now() - dueMs) + " ms after its time");
            check(message.getDeliveryTimestamp().isPresent(), "the message has no delivery timestamp");
        });
        test("delay_recall", "DELAY", f -> {
            SendReceipt receipt = f.send(f.message("d").setDeliveryTimestamp(now() + 8000));
            f.producer.recallMessage(f.name, receipt.getRecallHandle());
            expect(List.of(), texts(f.take(1, 14)));
        });
        test("tag_filter", "NORMAL", f -> {
            f.filter = new FilterExpression("A || B");
            for (String tag : "ABCABC".split("")) {
                f.send(f.message(tag).setTag(tag));
            }
            expect(List.of("A", "A", "B", "B"), sorted(texts(f.take(5, 15))));
        });
        test("sql_filter", "NORMAL", f -> {
            f.filter = new FilterExpression("n BETWEEN 3 AND 6 AND (odd IS NOT NULL OR n = 4)", FilterExpressionType.SQL92);
            for (int n = 0; n < 10; n++) {
                f.send(f.message("" + n).addProperty("n", "" + n).addProperty(n % 2 == 1 ? "odd" : "even", "yes"));
            }
            expect(List.of("3", "4", "5"), sorted(texts(f.take(4, 15))));
        });
        test("push_two_consumers_share", "NORMAL", f -> {
            List<String> first = f.push(f.name, message -> true), second = f.push(f.name, message -> true);
            Thread.sleep(8000); // Until both have their assignments.
            f.sendAll(numbers(200));
            await(() -> first.size() + second.size() >= 200, 40);
            check(!first.isEmpty() && !second.isEmpty(), "one consumer got everything");
            first.addAll(second);
            expect(numbers(200), sorted(first));
        });
        test("push_two_groups_get_all", "NORMAL", f -> {
            List<String> first = f.push(f.name, message -> true), second = f.push(f.name + "-other", message -> true);
            f.sendAll(numbers(50));
            await(() -> first.size() >= 50 && second.size() >= 50, 40);
            expect(numbers(50), sorted(first));
            expect(numbers(50), sorted(second));
        });
        test("push_retry", "NORMAL", f -> {
            List<String> deliveries = f.push(f.name, message -> message.getDeliveryAttempt() == 2);
            f.send(f.message("x"));
            await(() -> deliveries.size() >= 2, 60);
            Thread.sleep(3000);
            expect(List.of("x", "x"), deliveries);
        });
        test("push_fifo_failure_blocks_the_group", "FIFO", f -> {
            List<String> deliveries = f.push(f.name, message -> !text(message).equals("0") || message.getDeliveryAttempt() == 2);
            for (String body : List.of("0", "1", "2")) {
                f.send(f.message(body).setMessageGroup("g"));
            }
            await(() -> deliveries.size() >= 4, 60);
            expect(List.of("0", "0", "1", "2"), deliveries);
        });
        test("unknown_topic_rejected", "NORMAL", f -> expectError("40402", () -> f.send(f.message("x").setTopic(f.name + "-unknown"))));
        test("wrong_message_type_rejected", "NORMAL", f -> expectError("message type", () -> f.send(f.message("x").setMessageGroup("g"))));
        test("body_5MiB_rejected", "NORMAL", f -> expectError("size", () -> f.send(f.message("x").setBody(new byte[5 << 20]))));
        test("body_1MiB", "NORMAL", f -> {
            byte[] body = new byte[1 << 20];
            new Random(1).nextBytes(body);
            f.send(f.message("x").setBody(body));
            check(only(f.take(1, 20)).getBody().equals(ByteBuffer.wrap(body)), "the body has changed");
        });
    }

    /** The clients of one test. Its topic and its consumer group are both called {@code name}. */
    static class Fixture implements AutoCloseable {
        final String name;
        final Producer producer;
        final AtomicInteger checks = new AtomicInteger();
        final List<AutoCloseable> clients = new ArrayList<>();
        volatile TransactionResolution checkResult = TransactionResolution.UNKNOWN;
        FilterExpression filter = FilterExpression.SUB_ALL;
        private SimpleConsumer consumer;

        Fixture(String name) throws Exception {
            this.name = name;
            producer = start(() -> CLIENTS.newProducerBuilder().setClientConfiguration(configuration).setTopics(name)
                .setTransactionChecker(half -> {
                    checks.incrementAndGet();
                    return checkResult;
                }).build());
        }

        /** A client's start has a fixed time-out of 3 s, which a busy machine can exceed. So it is tried three times. */
        <T extends AutoCloseable> T start(Callable<T> build) throws Exception {
            for (int attempt = 1; ; attempt++) {
                try {
                    T client = build.call();
                    clients.add(client);
                    return client;
                } catch (Exception error) {
                    if (attempt == 3) {
                        throw error;
                    }
                }
            }
        }

        MessageBuilder message(String body) {
            return CLIENTS.newMessageBuilder().setTopic(name).setBody(body.getBytes(StandardCharsets.UTF_8));
        }

        SendReceipt send(MessageBuilder message) throws Exception {
            return producer.send(message.build());
        }

        void sendAll(List<String> bodies) throws Exception {
            for (String body : bodies) {
                send(message(body));
            }
        }

        SimpleConsumer consumer() throws Exception {
            if (consumer == null) {
                consumer = start(() -> CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(name)
                    .setAwaitDuration(Duration.ofSeconds(5)).setSubscriptionExpressions(Map.of(name, filter)).build());
            }
            return consumer;
        }

        MessageView ack(MessageView message) throws Exception {
            consumer().ack(message);
            return message;
        }

        /** Receives and acknowledges the given number of messages, or fewer after the timeout. */
        List<MessageView> take(int count, int seconds) throws Exception {
            List<MessageView> received = new ArrayList<>();
            consumer();
            for (long endMs = now() + seconds * 1000L; received.size() < count && now() < endMs; ) {
                for (MessageView message : consumer.receive(16, Duration.ofSeconds(30))) {
                    received.add(ack(message));
                }
            }
            return received;
        }

        /** Receives one message and does not acknowledge it. */
        MessageView hold(int invisibleSeconds) throws Exception {
            List<MessageView> received = new ArrayList<>();
            await(() -> received.addAll(consumer().receive(1, Duration.ofSeconds(invisibleSeconds))), 25);
            return only(received);
        }

        /** Starts a push consumer. Returns the list to which it adds the text of each delivery. */
        List<String> push(String group, Predicate<MessageView> succeeds) throws Exception {
            List<String> deliveries = new CopyOnWriteArrayList<>();
            start(() -> CLIENTS.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
                .setSubscriptionExpressions(Map.of(name, filter)).setMessageListener(message -> {
                    deliveries.add(text(message));
                    return succeeds.test(message) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
                }).build());
            return deliveries;
        }

        @Override
        public void close() throws Exception {
            for (AutoCloseable client : clients) {
                client.close();
            }
        }
    }

    static long now() {
        return System.currentTimeMillis();
    }

    /** Numbers of three digits, so that they sort as text. */
    static List<String> numbers(int count) {
        return IntStream.range(0, count).mapToObj("%03d"::formatted).toList();
    }

    static String text(MessageView message) {
        return StandardCharsets.UTF_8.decode(message.getBody()).toString();
    }

    static List<String> texts(List<MessageView> messages) {
        return messages.stream().map(RocketMqGrpc::text).toList();
    }

    static List<String> sorted(Collection<String> texts) {
        return texts.stream().sorted().toList();
    }

    static MessageView only(List<MessageView> messages) {
        check(messages.size() == 1, "expected one message, seen " + messages.size());
        return messages.get(0);
    }

    static void check(boolean isRight, String problem) {
        if (!isRight) {
            throw new AssertionError(problem);
        }
    }

    static void expect(Object expected, Object seen) {
        check(expected.equals(seen), "expected " + expected + ", seen " + seen);
    }

    static Optional<String> errorOf(Callable<?> action) {
        try {
            action.call();
            return Optional.empty();
        } catch (Exception error) {
            return Optional.of(error + " " + error.getCause());
        }
    }

    static void expectError(String part, Callable<?> action) {
        String seen = errorOf(action).orElse("no error");
        check(seen.contains(part), "expected an error with \"" + part + "\", seen " + seen);
    }

    /** Returns when the condition holds or the timeout expires. */
    static void await(Callable<Boolean> condition, int seconds) throws Exception {
        for (long endMs = now() + seconds * 1000L; !condition.call() && now() < endMs; ) {
            Thread.sleep(100);
        }
    }

    static void provision() throws Exception {
        List<String> command = new ArrayList<>(List.of(System.getenv("PROVISION")));
        TESTS.forEach((name, test) -> command.addAll(List.of("topic " + RUN + name + " " + test.messageType + " 4",
            "group " + RUN + name + (test.messageType.equals("FIFO") ? " fifo" : ""), "group " + RUN + name + "-other")));
        check(new ProcessBuilder(command).inheritIO().start().waitFor() == 0, "cannot create the topics and groups");
    }

    static void run(String name, Test test) {
        try (Fixture fixture = new Fixture(RUN + name)) {
            test.body.run(fixture);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.out.println("FAIL " + name + "\n# " + error.toString().replace('\n', ' '));
            return;
        }
        System.out.println("PASS " + name);
    }

    public static void main(String[] arguments) throws Exception {
        configuration = ClientConfiguration.newBuilder().setEndpoints(arguments[0]).enableSsl(false)
            .setRequestTimeout(Duration.ofSeconds(10)).build();
        defineTests();
        TESTS.keySet().removeIf(name -> arguments.length > 1 && !name.equals(arguments[1]));
        provision();
        var pool = Executors.newFixedThreadPool(4);
        TESTS.forEach((name, test) -> pool.execute(() -> run(name, test)));
        pool.shutdown();
        Runtime.getRuntime().halt(pool.awaitTermination(15, TimeUnit.MINUTES) ? 0 : 1); // The client's threads would keep the JVM alive.
    }
}
