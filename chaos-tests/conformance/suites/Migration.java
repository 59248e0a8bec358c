import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.LocalTime;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Follows docs/operations/migration-rocketmq.md, with the commands in it, and counts every message.
 * Migration GUIDE OLD_NAME_SERVER OLD_ENDPOINT NEW_NAME_SERVERS NEW_ENDPOINT
 *
 * <p>The group billing is classic, shipping uses gRPC, and ledger is classic and ordered. A body begins with its kind, which says how
 * consumers and transaction checkers treat it.
 */
public class Migration {
    static final ClientServiceProvider GRPC = ClientServiceProvider.loadService();
    static final List<String> TOPICS = List.of("orders", "reminders", "payments");
    static final int ROUNDS = 10, BATCH_SIZE = 1000, REQUEST_LIMIT_MS = 30_000, WAIT_LIMIT_MS = 600_000;
    /** Both are two minutes. */
    static final int DELAY_MS = 120_000, DELAY_LEVEL = 6;
    /** "GROUP BODY" for each message that a group must process, and for each that it has processed. */
    static final Set<String> EXPECTED = ConcurrentHashMap.newKeySet(), PROCESSED = ConcurrentHashMap.newKeySet();
    /** The numbers of the ordered messages, in the order of their first delivery. */
    static final Set<Integer> LEDGER = Collections.synchronizedSet(new LinkedHashSet<>());

    static String guide;
    static int bodyCount, entryCount;
    static volatile boolean areTransactionsDecided;

    static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    static String text(MessageView message) {
        return StandardCharsets.UTF_8.decode(message.getBody()).toString();
    }

    /** The number of messages that are not processed yet, by group and kind. */
    static Map<String, Long> missing() {
        return EXPECTED.stream().filter(entry -> !PROCESSED.contains(entry))
            .collect(Collectors.groupingBy(entry -> entry.split("-")[0], TreeMap::new, Collectors.counting()));
    }

    static void log(String event) {
        Mqadmin.LOG.println(LocalTime.now() + " " + event + "; missing: " + missing());
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        for (long end = System.currentTimeMillis() + WAIT_LIMIT_MS; !condition.call(); Thread.sleep(5000))
            Mqadmin.check(System.currentTimeMillis() < end, "timed out waiting for " + what + "; missing: " + missing());
        log(what);
    }

    /** The rows of the guide's table that do not hold, and the ends of the queues. */
    record Drain(Set<String> pending, List<String> ends) {}

    static class Checker implements TransactionListener {
        public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
            return LocalTransactionState.UNKNOW;
        }

        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            if (!areTransactionsDecided) return LocalTransactionState.UNKNOW;
            return text(message).startsWith("commit") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
        }

        static TransactionResolution check(MessageView message) {
            if (!areTransactionsDecided) return TransactionResolution.UNKNOWN;
            return text(message).startsWith("commit") ? TransactionResolution.COMMIT : TransactionResolution.ROLLBACK;
        }
    }

    /** A cluster and its clients. */
    static class Cluster {
        final String nameServer, name;
        final List<String> masters;
        final ClientConfiguration configuration;
        final List<AutoCloseable> clients = new ArrayList<>();
        final List<String> deadLetters = new ArrayList<>();
        final TransactionMQProducer classic = new TransactionMQProducer("shop");
        Producer grpc;

        Cluster(String nameServer, String endpoint) throws Exception {
            this.nameServer = nameServer;
            var brokers = mqadmin("clusterList").matching("\\S+ broker-.*");
            name = brokers.get(0).split(" ")[0];
            masters = brokers.stream().map(line -> line.split(" ")[3]).toList();
            configuration = ClientConfiguration.newBuilder().setEndpoints(endpoint).setRequestTimeout(Duration.ofMillis(REQUEST_LIMIT_MS)).build();
        }

        /** Repeats a failed command, because mqadmin's requests time out on a busy machine. */
        Mqadmin.Output mqadmin(String command) throws Exception {
            Mqadmin.nameServer = nameServer;
            var output = new AtomicReference<Mqadmin.Output>();
            Mqadmin.eventually(() -> output.set(Mqadmin.mqadmin("%s", command)));
            return output.get();
        }

        /** Runs the commands of a step of the guide. */
        List<Mqadmin.Output> follow(int step) throws Exception {
            var outputs = new ArrayList<Mqadmin.Output>();
            String text = guide.split("\n## ")[step].replace("DefaultCluster", name).replace("rocketmq-1:10911", masters.get(1));
            for (String line : text.replaceAll("rocketmq-0:10911|duolog-0:9881", masters.get(0)).split("\n"))
                if (line.startsWith("mqadmin ")) outputs.add(mqadmin(line.split(" ", 2)[1]));
            return outputs;
        }

        DefaultMQPushConsumer classicConsumer(String group, List<String> topics) throws Exception {
            var consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(nameServer);
            for (String topic : topics) consumer.subscribe(topic, "*");
            clients.add(consumer::shutdown);
            return consumer;
        }

        void startConsumers() throws Exception {
            var billing = classicConsumer("billing", TOPICS);
            billing.setMaxReconsumeTimes(3);
            billing.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                String body = text(messages.get(0));
                if (body.startsWith("dead") || body.startsWith("retry") && messages.get(0).getReconsumeTimes() < 3)
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                PROCESSED.add("billing " + body);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            billing.start();
            clients.add(GRPC.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup("shipping")
                .setSubscriptionExpressions(TOPICS.stream().collect(Collectors.toMap(topic -> topic, topic -> FilterExpression.SUB_ALL)))
                .setMessageListener(message -> {
                    if (text(message).startsWith("retry") && message.getDeliveryAttempt() <= 4) return ConsumeResult.FAILURE;
                    PROCESSED.add("shipping " + text(message));
                    return ConsumeResult.SUCCESS;
                }).build());
        }

        void startOrderedConsumer() throws Exception {
            var ledger = classicConsumer("ledger", List.of("entries"));
            ledger.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                LEDGER.add(Integer.valueOf(text(messages.get(0))));
                return ConsumeOrderlyStatus.SUCCESS;
            });
            ledger.start();
        }

        void startProducers() throws Exception {
            classic.setNamesrvAddr(nameServer);
            classic.setSendMsgTimeout(REQUEST_LIMIT_MS);
            classic.setMqClientApiTimeout(REQUEST_LIMIT_MS);
            classic.setTransactionListener(new Checker());
            classic.start();
            grpc = GRPC.newProducerBuilder().setClientConfiguration(configuration).setTopics(TOPICS.toArray(String[]::new))
                .setTransactionChecker(Checker::check).build();
            clients.addAll(List.of(classic::shutdown, grpc::close));
        }

        /** Returns a new body, and records where it must arrive. */
        byte[] body(String kind) {
            String body = kind + "-" + bodyCount++;
            switch (kind) {
                case "rollback" -> {}
                case "dead" -> {
                    deadLetters.add(body);
                    EXPECTED.add("shipping " + body);
                }
                default -> EXPECTED.addAll(List.of("billing " + body, "shipping " + body));
            }
            return body.getBytes(StandardCharsets.UTF_8);
        }

        MessageBuilder grpcMessage(String topic, String kind) {
            return GRPC.newMessageBuilder().setTopic(topic).setBody(body(kind));
        }

        void sendEveryKind() throws Exception {
            for (int round = 0; round < ROUNDS; round++) {
                for (String kind : List.of("normal", "retry", "dead")) {
                    classic.send(new Message("orders", body(kind)));
                    grpc.send(grpcMessage("orders", kind).build());
                }
                for (String kind : List.of("commit", "rollback")) {
                    classic.sendMessageInTransaction(new Message("payments", body(kind)), null);
                    grpc.send(grpcMessage("payments", kind).build(), grpc.beginTransaction());
                }
                var delayed = new Message("reminders", body("level"));
                delayed.setDelayTimeLevel(DELAY_LEVEL);
                classic.send(delayed);
                grpc.send(grpcMessage("reminders", "timer").setDeliveryTimestamp(System.currentTimeMillis() + DELAY_MS).build());
            }
        }

        void sendEntries(int batches) throws Exception {
            var queues = classic.fetchPublishMessageQueues("entries");
            Mqadmin.check(queues.size() == 1, "the ordered topic has the queues " + queues);
            var queue = queues.get(0);
            for (int batch = 0; batch < batches; batch++, entryCount += BATCH_SIZE)
                classic.send(IntStream.range(entryCount, entryCount + BATCH_SIZE)
                    .mapToObj(number -> new Message("entries", String.valueOf(number).getBytes(StandardCharsets.UTF_8))).toList(), queue);
        }

        Drain drain() throws Exception {
            var drain = new Drain(new TreeSet<>(), new ArrayList<>());
            for (var output : follow(4)) {
                if (output.command().startsWith("brokerStatus")) {
                    if (!output.matching("scheduleMessageOffset_\\d+ : (\\d+),(?!\\1$).*").isEmpty()) drain.pending.add("levels");
                    if (output.matching("timer(CongestNum|OffsetBehind) : 0").size() < 2) drain.pending.add("timers");
                    drain.ends.addAll(new TreeSet<>(output.matching("scheduleMessageOffset_.*")));
                } else if (output.matching(".*Diff Total: 0").isEmpty()) {
                    drain.pending.add(output.command().contains("CID_RMQ_SYS_TRANS") ? "half" : "backlog");
                } else {
                    var queues = output.matching("\\S+ broker-\\S+ \\d+ \\d+ .*");
                    drain.ends.addAll(queues.stream().map(line -> String.join(" ", Arrays.copyOf(line.split(" "), 4))).toList());
                }
            }
            log("pending: " + drain.pending);
            return drain;
        }

        boolean isDrained() throws Exception {
            var first = drain();
            if (!first.pending.isEmpty()) return false;
            Thread.sleep(60_000);
            return drain().equals(first);
        }

        void checkDeadLetters() throws Exception {
            var output = follow(5).get(0);
            for (String body : deadLetters) output.has(".*BODY: %s", body);
        }
    }

    static void migrate(Cluster old, Cluster duolog) throws Exception {
        old.follow(1);
        old.startProducers();
        old.startConsumers();
        old.startOrderedConsumer();
        old.sendEntries(1);
        for (String topic : TOPICS) old.classic.send(new Message(topic, old.body("normal")));
        await("running applications on RocketMQ", () -> missing().isEmpty() && LEDGER.size() == entryCount);

        duolog.follow(1);
        duolog.startConsumers();
        duolog.follow(2);

        old.sendEveryKind();
        old.sendEntries(1);
        duolog.startProducers();
        await("no lag, while messages of every other row wait", () -> old.drain().pending.equals(Set.of("half", "levels", "timers")));
        duolog.sendEveryKind();
        // More than a new group reads without the offsets of step 2.
        duolog.sendEntries(101);
        areTransactionsDecided = true;
        await("a drained RocketMQ", old::isDrained);

        for (var client : old.clients) client.close();
        duolog.startOrderedConsumer();
        await("the ordered messages", () -> LEDGER.size() == entryCount);
        Mqadmin.check(List.copyOf(LEDGER).equals(IntStream.range(0, entryCount).boxed().toList()), "the ordered messages are out of order");
        await("all other messages", () -> missing().isEmpty());
        Mqadmin.check(PROCESSED.equals(EXPECTED), "a message was delivered after its rollback");
        old.checkDeadLetters();
        duolog.checkDeadLetters();
        log(entryCount + " ordered and " + bodyCount + " other messages are accounted for");
    }

    public static void main(String[] arguments) {
        try {
            guide = Files.readString(Path.of(arguments[0]));
            migrate(new Cluster(arguments[1], arguments[2]), new Cluster(arguments[3], arguments[4]));
            Mqadmin.OUT.println("PASS drain_and_switch");
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            Mqadmin.OUT.println("FAIL drain_and_switch\n# " + error);
        }
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }
}
