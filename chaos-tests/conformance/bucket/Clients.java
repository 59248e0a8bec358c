import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import java.util.zip.CRC32;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Clients BOOTSTRAP NAME_SERVERS GRPC_ENDPOINT STEP...: the Java clients of the part bucket. A step is a method's name and its arguments.
 * A record is printed as the step's name and the CRC-32 of its value.
 */
@SuppressWarnings("deprecation")
public class Clients {
    static final String ORDERS = "orders", DEFERRED = "deferred";
    static final List<TopicPartition> PARTITIONS = IntStream.range(0, 3).mapToObj(index -> new TopicPartition(ORDERS, index)).toList();
    static final Duration TIMEOUT = Duration.ofSeconds(30);
    static String bootstrap, nameServers, endpoint;

    public static void main(String[] args) {
        bootstrap = args[0];
        nameServers = args[1];
        endpoint = args[2];
        try {
            for (var step : List.of(args).subList(3, args.length)) {
                var words = new Scanner(step);
                switch (words.next()) {
                    case "fetch" -> fetch();
                    case "offsets" -> offsets(words.nextLong());
                    case "pull" -> pull(words.nextLong());
                    case "pop" -> pop(words.nextInt());
                    case "defer" -> defer(words.nextLong());
                    case "commit" -> commit();
                    default -> throw new IllegalArgumentException(step);
                }
            }
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        // A shutdown of RocketMQ's clients takes seconds.
        Runtime.getRuntime().halt(0);
    }

    static void print(String step, byte[] value) {
        var crc = new CRC32();
        crc.update(value);
        System.out.println(step + " " + crc.getValue());
    }

    static void fetch() {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed", "auto.offset.reset", "none");
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(PARTITIONS);
        consumer.seekToBeginning(PARTITIONS);
        var ends = consumer.endOffsets(PARTITIONS);
        while (PARTITIONS.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
            consumer.poll(Duration.ofMillis(100)).forEach(record -> print("fetch", record.value()));
        }
    }

    /** Prints the values of ListOffsets for partition 0. */
    static void offsets(long timestamp) throws Exception {
        var specs = Map.of("earliest", OffsetSpec.earliest(), "local", OffsetSpec.earliestLocal(), "tiered", OffsetSpec.latestTiered(),
            "pending", OffsetSpec.earliestPendingUpload(), "latest", OffsetSpec.latest(), "max", OffsetSpec.maxTimestamp(),
            "time", OffsetSpec.forTimestamp(timestamp));
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            for (var spec : specs.entrySet()) {
                var found = admin.listOffsets(Map.of(PARTITIONS.get(0), spec.getValue())).partitionResult(PARTITIONS.get(0)).get();
                System.out.println("offsets " + spec.getKey() + " " + found.offset());
            }
        }
    }

    /** Also prints the offset of each queue at a store time. */
    static void pull(long storeTime) throws Exception {
        var consumer = new DefaultMQPullConsumer("pullers");
        consumer.setNamesrvAddr(nameServers);
        consumer.setMqClientApiTimeout((int) TIMEOUT.toMillis());
        consumer.start();
        for (var queue : consumer.fetchSubscribeMessageQueues(ORDERS)) {
            System.out.println("searched " + consumer.searchOffset(queue, storeTime));
            for (long offset = consumer.minOffset(queue), end = consumer.maxOffset(queue); offset < end; ) {
                var result = consumer.pull(queue, "*", offset, 32);
                if (result.getPullStatus() == PullStatus.FOUND) {
                    result.getMsgFoundList().forEach(message -> print("pull", message.getBody()));
                }
                offset = result.getNextBeginOffset();
            }
        }
    }

    /** Receives and acknowledges this many messages. */
    static void pop(int count) throws Exception {
        var configuration = ClientConfiguration.newBuilder().setEndpoints(endpoint).enableSsl(false).setRequestTimeout(TIMEOUT).build();
        var consumer = ClientServiceProvider.loadService().newSimpleConsumerBuilder().setClientConfiguration(configuration)
            .setConsumerGroup("poppers").setSubscriptionExpressions(Map.of(ORDERS, FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(1)).build();
        while (count > 0) {
            var messages = consumer.receive(Math.min(count, 32), Duration.ofMinutes(10));
            for (var message : messages) {
                var body = new byte[message.getBody().remaining()];
                message.getBody().get(body);
                print("pop", body);
            }
            messages.stream().map(consumer::ackAsync).toList().forEach(CompletableFuture::join);
            count -= messages.size();
        }
    }

    /** Sends the messages "half", "soon" and "late". The first is checked, and the second is due, after this many seconds. */
    static void defer(long seconds) throws Exception {
        var producer = startProducer(LocalTransactionState.UNKNOW);
        var half = new Message(DEFERRED, "half".getBytes());
        half.putUserProperty("CHECK_IMMUNITY_TIME_IN_SECONDS", "" + seconds);
        producer.sendMessageInTransaction(half, null);
        for (var body : List.of("late", "soon")) {
            var message = new Message(DEFERRED, "tag", body, body.getBytes());
            message.setDelayTimeSec(body.equals("soon") ? seconds : 3600);
            producer.send(message);
        }
    }

    /** Responds to transaction checks until it is killed. */
    static void commit() throws Exception {
        var producer = startProducer(LocalTransactionState.COMMIT_MESSAGE);
        producer.send(new Message(DEFERRED, "plain".getBytes()));
        producer.getDefaultMQProducerImpl().getMqClientFactory().sendHeartbeatToAllBrokerWithLock();
        Thread.currentThread().join();
    }

    static TransactionMQProducer startProducer(LocalTransactionState outcome) throws Exception {
        var producer = new TransactionMQProducer("producers");
        producer.setNamesrvAddr(nameServers);
        producer.setSendMsgTimeout((int) TIMEOUT.toMillis());
        producer.setMqClientApiTimeout((int) TIMEOUT.toMillis());
        producer.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return outcome;
            }

            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return outcome;
            }
        });
        producer.start();
        return producer;
    }
}
