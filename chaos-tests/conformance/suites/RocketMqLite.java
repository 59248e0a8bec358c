import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.OffsetNotFoundException;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.protocol.header.QueryConsumerOffsetRequestHeader;

/**
 * Lite topics and light message queues: RocketMqLite.java ROCKETMQ_SH NAME_SERVER GRPC_ENDPOINT KAFKA_BOOTSTRAP [TEST]. An empty
 * KAFKA_BOOTSTRAP leaves Kafka out.
 */
@SuppressWarnings("deprecation")
public class RocketMqLite {
    static final ClientServiceProvider GRPC = ClientServiceProvider.loadService();
    static final String RUN = "lite" + System.currentTimeMillis() % 100_000_000 + "-", HEADER = "duolog.lite-topic";
    static final List<Case> CASES = new ArrayList<>();

    static String script, nameServer, kafka;
    static ClientConfiguration grpc;
    static Producer producer;
    static DefaultMQProducer classic;

    interface Scenario {
        void run(Case c) throws Exception;
    }

    enum Push { CONCURRENT, ORDERLY, POP }

    /** A lite push consumer, with the messages that it got. */
    record Subscriber(LitePushConsumer client, List<MessageView> messages) {
        List<String> bodies(String liteTopic) {
            return messages.stream().filter(m -> m.getLiteTopic().orElseThrow().equals(liteTopic)).map(RocketMqLite::text).toList();
        }

        void gets(String liteTopic, String... bodies) throws Exception {
            eventually(List.of(bodies), () -> bodies(liteTopic));
        }
    }

    /** A test's topic and group, both called name(). The group plain() is never bound to the topic. */
    record Case(String test, String type, String attributes, Scenario scenario) {
        String name() {
            return RUN + test;
        }

        String plain() {
            return name() + "-plain";
        }

        void send(String liteTopic, String... bodies) throws Exception {
            for (String body : bodies)
                producer.send(GRPC.newMessageBuilder().setTopic(name()).setLiteTopic(liteTopic).setBody(body.getBytes(UTF_8)).build());
        }

        Subscriber subscribe(String... liteTopics) throws Exception {
            return subscribe(name(), message -> true, liteTopics);
        }

        Subscriber subscribe(String group, Predicate<MessageView> succeeds, String... liteTopics) throws Exception {
            List<MessageView> messages = new CopyOnWriteArrayList<>();
            var client = GRPC.newLitePushConsumerBuilder().setClientConfiguration(grpc).setConsumerGroup(group).bindTopic(name())
                    .setMessageListener(message -> {
                        messages.add(message);
                        return succeeds.test(message) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
                    }).build();
            for (String liteTopic : liteTopics) client.subscribeLite(liteTopic);
            return new Subscriber(client, messages);
        }

        /** The topic's queues at one broker. */
        List<MessageQueue> queues() throws Exception {
            var all = classic.fetchPublishMessageQueues(name());
            return all.stream().filter(queue -> queue.getBrokerName().equals(all.get(0).getBrokerName())).toList();
        }

        MessageQueue light(String suffix) throws Exception {
            return new MessageQueue("%LMQ%" + name() + suffix, queues().get(0).getBrokerName(), 0);
        }

        /** The body is also the tag. */
        void dispatch(int queue, String body, MessageQueue... to) throws Exception {
            var message = new Message(name(), body, body.getBytes(UTF_8));
            message.putUserProperty("INNER_MULTI_DISPATCH", String.join(",", Arrays.stream(to).map(MessageQueue::getTopic).toList()));
            classic.send(message, queues().get(queue));
        }

        /** A light message queue has no route, so the consumer takes the brokers from that of the topic. */
        DefaultMQPullConsumer puller() throws Exception {
            var consumer = new DefaultMQPullConsumer(plain());
            consumer.setNamesrvAddr(nameServer);
            consumer.setMqClientApiTimeout(10_000);
            consumer.setRegisterTopics(new HashSet<>(Set.of(name())));
            consumer.start();
            consumer.getDefaultMQPullConsumerImpl().getRebalanceImpl().getmQClientFactory().updateTopicRouteInfoFromNameServer(name());
            return consumer;
        }

        /** Starts a push consumer with a route to the queue's broker, and returns the bodies that it gets. */
        List<String> push(MessageQueue queue, Push mode) throws Exception {
            List<String> seen = new CopyOnWriteArrayList<>();
            if (mode == Push.POP)
                client().getMQClientAPIImpl().setMessageRequestMode(address(queue), queue.getTopic(), plain(), MessageRequestMode.POP, 8, 10_000);
            var consumer = new DefaultMQPushConsumer(plain());
            consumer.setNamesrvAddr(nameServer);
            consumer.setClientRebalance(mode != Push.POP);
            if (mode == Push.POP) consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(queue.getTopic(), "*");
            if (mode == Push.ORDERLY) consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                messages.forEach(message -> seen.add(new String(message.getBody(), UTF_8)));
                return ConsumeOrderlyStatus.SUCCESS;
            });
            else consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(message -> seen.add(new String(message.getBody(), UTF_8)));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            var client = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory();
            client.updateTopicRouteInfoFromNameServer(name());
            var route = client.getTopicRouteTable().get(name()).cloneTopicRouteData();
            route.getBrokerDatas().removeIf(broker -> !broker.getBrokerName().equals(queue.getBrokerName()));
            client.getTopicRouteTable().put(queue.getTopic(), route);
            if (mode != Push.POP) consumer.getDefaultMQPushConsumerImpl().updateTopicSubscribeInfo(queue.getTopic(), Set.of(queue));
            client.sendHeartbeatToAllBrokerWithLock();
            client.rebalanceImmediately();
            return seen;
        }

        /** The offset of the group plain(), or -1. */
        long committed(MessageQueue queue) throws Exception {
            var query = new QueryConsumerOffsetRequestHeader();
            query.setConsumerGroup(plain());
            query.setTopic(queue.getTopic());
            query.setQueueId(0);
            query.setSetZeroIfNotFound(false);
            try {
                return client().getMQClientAPIImpl().queryConsumerOffset(address(queue), query, 10_000);
            } catch (OffsetNotFoundException none) {
                return -1;
            }
        }
    }

    static MQClientInstance client() {
        return classic.getDefaultMQProducerImpl().getMqClientFactory();
    }

    static String address(MessageQueue queue) {
        return client().findBrokerAddressInPublish(queue.getBrokerName());
    }

    static void lite(String test, String attributes, Scenario scenario) {
        CASES.add(new Case(test, "LITE", "fifo lite.bind.topic=" + RUN + test + " " + attributes, scenario));
    }

    static void light(String test, Scenario scenario) {
        CASES.add(new Case(test, "NORMAL", "", scenario));
    }

    static String text(MessageView message) {
        return UTF_8.decode(message.getBody()).toString();
    }

    static List<String> bodies(PullResult pulled) {
        return pulled.getMsgFoundList() == null ? List.of() : pulled.getMsgFoundList().stream().map(m -> new String(m.getBody(), UTF_8)).toList();
    }

    static void expect(Object expected, Object seen) {
        if (!expected.equals(seen)) throw new AssertionError("expected " + expected + ", seen " + seen);
    }

    static void eventually(Object expected, Callable<Object> seen) throws Exception {
        long end = System.currentTimeMillis() + 60_000;
        while (!expected.equals(seen.call()) && System.currentTimeMillis() < end) Thread.sleep(100);
        expect(expected, seen.call());
    }

    static void rejected(int code, Case c, Scenario action) throws Exception {
        try {
            action.run(c);
        } catch (ClientException error) {
            if (error.getMessage().contains("response-code=" + code)) return;
            throw error;
        }
        throw new AssertionError("expected " + code + ", seen no error");
    }

    /** Checks that the output has each pattern and no error, and returns it with single spaces between the columns. */
    static String mqadmin(String command, String... patterns) throws Exception {
        var builder = new ProcessBuilder(script, "mqadmin");
        builder.command().addAll(List.of((command + " -n " + nameServer).split(" ")));
        String output = new String(builder.start().getInputStream().readAllBytes(), UTF_8).replaceAll(" +", " ");
        for (String pattern : patterns)
            if (output.contains("error") || !Pattern.compile(pattern).matcher(output).find())
                throw new AssertionError(command + " has an error or lacks /" + pattern + "/: " + output);
        return output;
    }

    static void liteTopics() {
        lite("order_and_selection", "", c -> {
            String[] names = IntStream.range(0, 12).mapToObj(n -> "s" + n).toArray(String[]::new);
            for (String name : names) c.send(name, "0", "1");
            c.send("other", "x");
            var subscriber = c.subscribe(names);
            for (String name : names) c.send(name, "2", "3");
            for (String name : names) subscriber.gets(name, "0", "1", "2", "3");
            expect(48, subscriber.messages.size());
            expect(c.name(), subscriber.messages.get(0).getTopic());
            subscriber.client.subscribeLite("other");
            subscriber.gets("other", "x");
        });
        lite("start_positions", "", c -> {
            for (String name : List.of("min", "max", "at")) c.send(name, "0", "1", "2");
            var subscriber = c.subscribe();
            subscriber.client.subscribeLite("min", OffsetOption.MIN_OFFSET);
            subscriber.client.subscribeLite("max", OffsetOption.MAX_OFFSET);
            subscriber.client.subscribeLite("at", OffsetOption.ofOffset(2));
            c.send("max", "3");
            subscriber.gets("min", "0", "1", "2");
            subscriber.gets("max", "3");
            subscriber.gets("at", "2");
        });
        lite("retry_keeps_order", "", c -> {
            c.send("a", "0", "1");
            c.subscribe(c.name(), m -> text(m).equals("1") || m.getDeliveryAttempt() > 1, "a").gets("a", "0", "0", "1");
        });
        lite("exclusive", "lite.sub.model=Exclusive", c -> {
            Subscriber older = c.subscribe("a", "b"), newer = c.subscribe("a");
            eventually(Set.of("b"), older.client::getLiteTopicSet);
            c.send("a", "0", "1");
            c.send("b", "2");
            newer.gets("a", "0", "1");
            older.gets("b", "2");
            older.gets("a");
        });
        lite("wildcard", "lite.sub.wildcard=true", c -> {
            var subscriber = c.subscribe();
            for (String name : List.of("a", "b", "c")) c.send(name, name);
            for (String name : List.of("a", "b", "c")) subscriber.gets(name, name);
        });
        lite("rejections", "lite.sub.client.quota=2", c -> {
            rejected(40020, c, x -> c.send("a.b", "0"));
            rejected(40020, c, x -> c.send("a".repeat(65), "0"));
            rejected(40020, c, x -> c.subscribe("a.b"));
            rejected(42902, c, x -> c.subscribe("a", "b", "c"));
        });
        lite("unbound_group", "", c -> {
            try {
                c.subscribe(c.plain(), m -> true);
            } catch (IllegalStateException failedStart) {
                return;
            }
            throw new AssertionError("a lite consumer has started in an ordinary group");
        });
        lite("ordinary_group", "", c -> {
            var consumer = GRPC.newSimpleConsumerBuilder().setClientConfiguration(grpc).setConsumerGroup(c.plain())
                    .setAwaitDuration(Duration.ofSeconds(5)).setSubscriptionExpressions(Map.of(c.name(), FilterExpression.SUB_ALL)).build();
            c.send("a", "0");
            c.send("b", "1");
            Set<String> seen = new HashSet<>();
            eventually(Set.of("a0", "b1"), () -> {
                if (seen.size() < 2) consumer.receive(8, Duration.ofMinutes(2)).forEach(m -> seen.add(m.getLiteTopic().orElse("") + text(m)));
                return seen;
            });
        });
        lite("classic_clients", "", c -> {
            c.send("a", "0");
            for (String body : List.of("1", "2", "3")) {
                var message = new Message(c.name(), body.getBytes(UTF_8));
                MessageAccessor.setLiteTopic(message, "a");
                classic.send(message);
            }
            c.subscribe("a").gets("a", "0", "1", "2", "3");
            var puller = c.puller();
            List<String> pulled = new ArrayList<>();
            for (var queue : classic.fetchPublishMessageQueues(c.name())) {
                if (queue.getQueueId() > 0) continue;
                var result = puller.pull(new MessageQueue("%LMQ%$" + c.name() + "$a", queue.getBrokerName(), 0), "*", 0, 32);
                if (pulled.addAll(bodies(result))) expect("a", result.getMsgFoundList().get(0).getProperty("__LITE_TOPIC"));
            }
            expect(List.of("0", "1", "2", "3"), pulled);
        });
        lite("mqadmin", "", c -> {
            String name = c.name(), group = c.plain(), both = " -p " + name + " -g " + group;
            var api = client().getMQClientAPIImpl();
            String cluster = api.getTopicRouteInfoFromNameServer(name, 10_000).getBrokerDatas().get(0).getCluster();
            mqadmin("updateTopic -c " + cluster + " -r 6 -w 6 -a +message.type=LITE,+lite.topic.expiration=90 -t " + name, "success");
            mqadmin("updateSubGroup -c " + cluster + " -o true --attributes +lite.bind.topic=" + name + " -g " + group, "success");
            c.send("a", "0");
            var subscriber = c.subscribe(group, m -> text(m).equals("0"), "a");
            subscriber.gets("a", "0");
            c.send("a", "1", "2");
            eventually(true, () -> subscriber.bodies("a").contains("1"));
            mqadmin("getParentTopicInfo -p " + name, " 90 1 \\d+ \\[.*" + group);
            String info = mqadmin("getLiteTopicInfo -s -l a -p " + name, " 0 3 20\\S+ \\S+ true 1 ", "@" + group);
            String client = info.replaceAll("(?s).*\\[(\\S+)@" + group + ".*", "$1");
            mqadmin("getLiteClientInfo -s -c " + client + both, Pattern.quote("[%LMQ%$" + name + "$a]"));
            mqadmin("getLiteGroupInfo -l a" + both, " 3 1 2 20");
            mqadmin("getLiteGroupInfo" + both, "Total Lag Count: 2\n", "\n1 a 2 20");
            mqadmin("getBrokerLiteInfo -d -c " + cluster, "\"" + name + "\":90", "\"" + group + "\"");
            mqadmin("triggerLiteDispatch" + both, "dispatched");
        });
        if (!kafka.isEmpty()) lite("kafka_clients", "", c -> {
            Map<String, Object> config = Map.of("bootstrap.servers", kafka, "auto.offset.reset", "earliest");
            c.send("a", "0");
            var record = new ProducerRecord<>(c.name(), "a", "1");
            record.headers().add(HEADER, "a".getBytes(UTF_8));
            var stored = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer()).send(record).get();
            c.subscribe("a").gets("a", "0", "1");
            var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.assign(List.of(new TopicPartition(c.name(), stored.partition())));
            List<String> seen = new ArrayList<>();
            eventually(List.of("a0", "a1"), () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(r -> seen.add(new String(r.headers().lastHeader(HEADER).value(), UTF_8) + r.value()));
                return seen;
            });
        });
    }

    static void lightMessageQueues() {
        light("light_pull", c -> {
            MessageQueue a = c.light("a"), b = c.light("b");
            var puller = c.puller();
            expect(PullStatus.NO_NEW_MSG, puller.pull(a, "*", 0, 32).getPullStatus());
            c.dispatch(0, "x", a);
            c.dispatch(1, "y", a, b);
            Thread.sleep(50);
            long between = System.currentTimeMillis();
            Thread.sleep(50);
            c.dispatch(0, "z", b, a);
            eventually(List.of("x", "y", "z"), () -> bodies(puller.pull(a, "*", 0, 32)));
            expect(List.of("y"), bodies(puller.pull(a, "y", 0, 32)));
            var second = puller.pull(b, "*", 1, 32);
            expect(List.of(List.of("z"), 2L), List.of(bodies(second), second.getNextBeginOffset()));
            var last = puller.pull(a, "*", 2, 1).getMsgFoundList().get(0);
            expect(List.of(c.name(), "2"), List.of(last.getTopic(), last.getProperty("INNER_MULTI_QUEUE_OFFSET").split(",")[1]));
            expect(List.of(0L, 3L, 2L), List.of(puller.minOffset(a), puller.maxOffset(a), puller.searchOffset(a, between)));
            expect(PullStatus.OFFSET_ILLEGAL, puller.pull(a, "*", 9, 32).getPullStatus());
            puller.getOffsetStore().updateConsumeOffsetToBroker(a, 2, false);
            expect(2L, puller.fetchConsumeOffset(a, true));
        });
        for (Push mode : Push.values()) light("light_push_" + mode.name().toLowerCase(Locale.ROOT), c -> {
            MessageQueue a = c.light("a");
            c.dispatch(0, "0", a);
            var seen = c.push(a, mode);
            eventually(List.of("0"), () -> seen);
            c.dispatch(0, "1", a);
            eventually(List.of("0", "1"), () -> seen);
            if (mode != Push.POP) eventually(2L, () -> c.committed(a));
        });
        light("light_reset", c -> {
            MessageQueue a = c.light("a");
            c.dispatch(0, "0", a);
            Thread.sleep(50);
            long between = System.currentTimeMillis();
            Thread.sleep(50);
            c.dispatch(0, "1", a);
            var puller = c.puller();
            eventually(List.of("0", "1"), () -> bodies(puller.pull(a, "*", 0, 32)));
            puller.getOffsetStore().updateConsumeOffsetToBroker(a, 2, false);
            mqadmin("resetOffsetByTime -c " + c.name() + " -g " + c.plain() + " -t " + a.getTopic() + " -s " + between, a.getBrokerName() + " 0 1");
            var moved = puller.pull(a, "*", 2, 32);
            expect(List.of(PullStatus.OFFSET_ILLEGAL, 1L), List.of(moved.getPullStatus(), moved.getNextBeginOffset()));
            expect(List.of("1"), bodies(puller.pull(a, "*", 1, 32)));
        });
        light("light_group_deletion", c -> {
            MessageQueue a = c.light("a");
            c.dispatch(0, "0", a);
            var puller = c.puller();
            eventually(1L, () -> puller.maxOffset(a));
            puller.getOffsetStore().updateConsumeOffsetToBroker(a, 1, false);
            puller.shutdown();
            expect(1L, c.committed(a));
            client().getMQClientAPIImpl().deleteSubscriptionGroup(address(a), c.plain(), true, 10_000);
            expect(-1L, c.committed(a));
        });
    }

    static String result(Case c) {
        try {
            c.scenario.run(c);
            return "PASS " + c.test;
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            return "FAIL " + c.test + "\n# " + error.toString().replace('\n', ' ');
        }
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
        script = args[0];
        nameServer = args[1];
        grpc = ClientConfiguration.newBuilder().setEndpoints(args[2]).enableSsl(false).setRequestTimeout(Duration.ofSeconds(10)).build();
        kafka = args[3];
        liteTopics();
        lightMessageQueues();
        CASES.removeIf(c -> args.length > 4 && !args[4].equals(c.test));
        var provision = new ProcessBuilder(System.getenv("PROVISION")).inheritIO();
        for (Case c : CASES)
            Collections.addAll(provision.command(), "topic " + c.name() + " " + c.type + " 6", "group " + c.name() + " " + c.attributes, "group " + c.plain());
        expect(0, provision.start().waitFor());
        producer = GRPC.newProducerBuilder().setClientConfiguration(grpc).setTopics(CASES.stream().map(Case::name).toArray(String[]::new)).build();
        classic = new DefaultMQProducer(RUN + "producer");
        classic.setNamesrvAddr(nameServer);
        classic.setSendMsgTimeout(10_000);
        classic.setMqClientApiTimeout(10_000);
        classic.start();
        var threads = Executors.newFixedThreadPool(6);
        for (var result : CASES.stream().map(c -> threads.submit(() -> result(c))).toList()) System.out.println(result.get());
    }
}
