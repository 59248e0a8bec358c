import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.*;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.protocol.body.*;

/**
 * The classic, the gRPC and the Kafka client each send messages to one topic, and each reads those of the others:
 * Exchange.java NAME_SERVER GRPC_ENDPOINT KAFKA_BOOTSTRAP [TEST]. An empty KAFKA_BOOTSTRAP leaves Kafka out.
 */
public class Exchange {
    static final String TOPIC = "exchange" + System.currentTimeMillis();
    static final ClientServiceProvider GRPC = ClientServiceProvider.loadService();
    /** The user properties that are compared. Clients and brokers add others. */
    static final Set<String> PROPERTIES = Set.of("name", "text");

    static String nameServer, kafka;
    static ClientConfiguration grpc;

    /** A client-independent message. The tag may be null. The property "name" identifies it. */
    record Content(ByteBuffer body, Set<String> keys, String tag, Map<String, String> properties) {
        Content {
            properties = new TreeMap<>(properties);
            properties.keySet().retainAll(PROPERTIES);
        }

        String name() {
            return properties.get("name");
        }
    }

    /** A message with its id. The id is null if the client does not see one. */
    record Seen(Content content, String id) {}

    interface Sender {
        List<Seen> send(List<Content> contents) throws Exception;
    }

    interface Receiver {
        /** Returns the next messages, or none after a short wait. */
        List<Seen> poll() throws Exception;
    }

    /** Binary and non-ASCII content, a message with only a body, and a body that the classic client compresses. */
    static List<Content> samples(String sender) {
        byte[] binary = new byte[256], large = new byte[500_000];
        for (int i = 0; i < binary.length; i++) binary[i] = (byte) i;
        var random = new Random(1);
        for (int i = 0; i < large.length; i++) large[i] = (byte) random.nextInt(4);
        Set<String> keys = new LinkedHashSet<>(List.of("order-1", "\u7528\u6237-2"));
        return List.of(
                new Content(ByteBuffer.wrap(binary), keys, "t\u00e4g", Map.of("name", sender + "-full", "text", "h\u00e9 \u4e2d=\"x\"")),
                new Content(ByteBuffer.wrap(new byte[1]), Set.of(), null, Map.of("name", sender + "-bare")),
                new Content(ByteBuffer.wrap(large), Set.of("one"), "large", Map.of("name", sender + "-large")));
    }

    static byte[] bytes(ByteBuffer buffer) {
        byte[] bytes = new byte[buffer.remaining()];
        buffer.duplicate().get(bytes);
        return bytes;
    }

    static Set<String> split(String keys) {
        return keys == null ? Set.of() : Set.of(keys.split(" "));
    }

    static List<Seen> sendClassic(List<Content> contents) throws Exception {
        var producer = new DefaultMQProducer(TOPIC + "-producer");
        producer.setNamesrvAddr(nameServer);
        producer.setSendMsgTimeout(10_000);
        producer.start();
        List<Seen> sent = new ArrayList<>();
        for (Content content : contents) {
            var message = new Message(TOPIC, content.tag, String.join(" ", content.keys), bytes(content.body));
            content.properties.forEach(message::putUserProperty);
            sent.add(new Seen(content, producer.send(message).getMsgId()));
        }
        return sent;
    }

    static Receiver classicReceiver() throws Exception {
        var consumer = new DefaultLitePullConsumer(TOPIC + "-classic");
        consumer.setNamesrvAddr(nameServer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        consumer.start();
        return () -> consumer.poll(500).stream()
                .map(m -> new Seen(new Content(ByteBuffer.wrap(m.getBody()), split(m.getKeys()), m.getTags(), m.getProperties()), m.getMsgId()))
                .toList();
    }

    /** A gRPC client's start has a fixed time-out of 3 s, which a cold JVM can exceed. So it is tried three times. */
    static <T> T start(Callable<T> build) throws Exception {
        for (int attempt = 1; ; attempt++) {
            try {
                return build.call();
            } catch (Exception error) {
                if (attempt == 3) throw error;
                error.printStackTrace();
            }
        }
    }

    static List<Seen> sendGrpc(List<Content> contents) throws Exception {
        var producer = start(() -> GRPC.newProducerBuilder().setClientConfiguration(grpc).setTopics(TOPIC).build());
        List<Seen> sent = new ArrayList<>();
        for (Content content : contents) {
            var message = GRPC.newMessageBuilder().setTopic(TOPIC).setBody(bytes(content.body)).setKeys(content.keys.toArray(String[]::new));
            if (content.tag != null) message.setTag(content.tag);
            content.properties.forEach(message::addProperty);
            sent.add(new Seen(content, producer.send(message.build()).getMessageId().toString()));
        }
        return sent;
    }

    static Receiver grpcReceiver() throws Exception {
        var consumer = start(() -> GRPC.newSimpleConsumerBuilder()
                .setClientConfiguration(grpc)
                .setConsumerGroup(TOPIC + "-grpc")
                .setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
                .setAwaitDuration(Duration.ofSeconds(5))
                .build());
        return () -> {
            List<Seen> seen = new ArrayList<>();
            for (var m : consumer.receive(32, Duration.ofMinutes(5))) {
                var content = new Content(m.getBody(), Set.copyOf(m.getKeys()), m.getTag().orElse(null), m.getProperties());
                seen.add(new Seen(content, m.getMessageId().toString()));
                consumer.ack(m);
            }
            return seen;
        };
    }

    /** A single key is only the record's key. The batches have a codec that RocketMQ's clients lack. */
    static List<Seen> sendKafka(List<Content> contents) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", kafka, "compression.type", "snappy");
        var producer = new KafkaProducer<>(config, new StringSerializer(), new ByteArraySerializer());
        for (Content content : contents) {
            var record = new ProducerRecord<>(TOPIC, content.keys.stream().findFirst().orElse(null), bytes(content.body));
            if (content.tag != null) record.headers().add("TAGS", content.tag.getBytes(UTF_8));
            if (content.keys.size() > 1) record.headers().add("KEYS", String.join(" ", content.keys).getBytes(UTF_8));
            content.properties.forEach((name, value) -> record.headers().add(name, value.getBytes(UTF_8)));
            producer.send(record).get();
        }
        return contents.stream().map(content -> new Seen(content, null)).toList();
    }

    static Receiver kafkaReceiver() {
        Map<String, Object> config = Map.of("bootstrap.servers", kafka, "group.id", TOPIC + "-kafka", "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(TOPIC));
        return () -> {
            List<Seen> seen = new ArrayList<>();
            for (var record : consumer.poll(Duration.ofMillis(500))) {
                Map<String, String> headers = new HashMap<>();
                record.headers().forEach(header -> headers.put(header.key(), new String(header.value(), UTF_8)));
                Set<String> keys = split(headers.getOrDefault("KEYS", record.key()));
                check(keys.isEmpty() || record.key() != null && keys.contains(record.key()), "the key " + record.key() + " is not in " + keys);
                seen.add(new Seen(new Content(ByteBuffer.wrap(record.value()), keys, headers.get("TAGS"), headers), headers.get("UNIQ_KEY")));
            }
            if (!seen.isEmpty()) consumer.commitSync();
            return seen;
        };
    }

    static void check(boolean good, String what) {
        if (!good) throw new AssertionError(what);
    }

    /** Returns the messages that arrive within a minute, by name. */
    static Map<String, Seen> receive(Receiver receiver, int count) throws Exception {
        Map<String, Seen> received = new HashMap<>();
        for (long end = System.currentTimeMillis() + 60_000; received.size() < count && System.currentTimeMillis() < end; )
            for (Seen seen : receiver.poll()) received.put(seen.content.name(), seen);
        return received;
    }

    /** `other` is what the third client received. A Kafka producer gets no id, so the two readers must agree on one. */
    static void compare(List<Seen> sent, Map<String, Seen> received, Map<String, Seen> other) {
        Set<String> ids = new HashSet<>();
        for (Seen want : sent) {
            Seen got = received.get(want.content.name());
            check(got != null && got.content.equals(want.content), "sent " + want + ", received " + got);
            String id = want.id != null ? want.id : other.getOrDefault(want.content.name(), want).id;
            check(id != null && id.equals(got.id) && ids.add(id), "expected the unique id " + id + ", received " + got);
        }
    }

    /** The classic admin client finds a gRPC push consumer, and passes it a message that its filter excludes. */
    static void resendToGrpc() throws Exception {
        String group = TOPIC + "-push";
        var received = new LinkedBlockingQueue<String>();
        start(() -> GRPC.newPushConsumerBuilder()
                .setClientConfiguration(grpc)
                .setConsumerGroup(group)
                .setSubscriptionExpressions(Map.of(TOPIC, new FilterExpression("unused")))
                .setMessageListener(message -> {
                    received.add(message.getMessageId().toString());
                    return ConsumeResult.SUCCESS;
                })
                .build());
        var classic = new DefaultMQProducer(TOPIC + "-admin");
        classic.setNamesrvAddr(nameServer);
        classic.start();
        var instance = classic.getDefaultMQProducerImpl().getMqClientFactory();
        var admin = instance.getMQClientAPIImpl();
        SendResult sent = classic.send(new Message(TOPIC, "other", new byte[1]), 10_000);
        String broker = instance.findBrokerAddressInPublish(sent.getMessageQueue().getBrokerName());
        ConsumerConnection members = admin.getConsumerConnectionList(broker, group, 10_000);
        check(members.getConnectionSet().size() == 1, "members: " + members.toJson());
        check(members.getSubscriptionTable().get(TOPIC).getSubString().equals("unused"), "members: " + members.toJson());
        String client = members.getConnectionSet().iterator().next().getClientId();
        ConsumerRunningInfo info = admin.getConsumerRunningInfo(broker, group, client, false, 10_000);
        check(ConsumerRunningInfo.isPushType(info), info.formatString());
        CMResult result = admin.consumeMessageDirectly(broker, group, client, TOPIC, sent.getOffsetMsgId(), 20_000).getConsumeResult();
        check(result == CMResult.CR_SUCCESS && sent.getMsgId().equals(received.poll()), "result: " + result);
    }

    public static void main(String[] args) {
        int status = 0;
        try {
            run(args);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            status = 1;
        }
        Runtime.getRuntime().halt(status); // The clients' threads would keep the JVM alive.
    }

    static void run(String[] args) throws Exception {
        nameServer = args[0];
        grpc = ClientConfiguration.newBuilder().setEndpoints(args[1]).enableSsl(false).setRequestTimeout(Duration.ofSeconds(10)).build();
        kafka = args[2];
        String[] provision = {
            System.getenv("PROVISION"), "topic " + TOPIC + " NORMAL 3", "group " + TOPIC + "-classic", "group " + TOPIC + "-grpc"
        };
        check(new ProcessBuilder(provision).inheritIO().start().waitFor() == 0, "the topic was not created");

        Map<String, Sender> senders = new TreeMap<>(Map.of("classic", Exchange::sendClassic, "grpc", Exchange::sendGrpc));
        if (!kafka.isEmpty()) senders.put("kafka", Exchange::sendKafka);
        Map<String, List<Seen>> sent = new TreeMap<>();
        for (var sender : senders.entrySet()) sent.put(sender.getKey(), sender.getValue().send(samples(sender.getKey())));

        int count = sent.values().stream().mapToInt(List::size).sum();
        Map<String, Map<String, Seen>> received = new TreeMap<>();
        received.put("classic", receive(classicReceiver(), count));
        received.put("grpc", receive(grpcReceiver(), count));
        if (!kafka.isEmpty()) received.put("kafka", receive(kafkaReceiver(), count));

        for (String from : sent.keySet())
            for (String to : received.keySet()) {
                String test = from + "_to_" + to;
                if (from.equals(to) || args.length > 3 && !args[3].equals(test)) continue;
                try {
                    compare(sent.get(from), received.get(to), received.get(to.equals("grpc") ? "classic" : "grpc"));
                    System.out.println("PASS " + test);
                } catch (AssertionError error) {
                    System.out.println("FAIL " + test + "\n# " + error.getMessage());
                }
            }

        // RocketMQ's brokers do not know the clients of a separate proxy.
        if (kafka.isEmpty() || args.length > 3 && !args[3].equals("resend_to_grpc")) return;
        try {
            resendToGrpc();
            System.out.println("PASS resend_to_grpc");
        } catch (Exception | AssertionError error) {
            System.out.println("FAIL resend_to_grpc\n# " + error.toString().replace('\n', ' '));
        }
    }
}
