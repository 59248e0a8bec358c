import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.function.*;
import java.util.stream.*;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.*;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.consumer.rebalance.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Scenarios with RocketMQ's classic Java client (the remoting protocol) and its administration API:
 * RocketMqClassic.java NAME_SERVER [TEST]. It creates its own topics and groups, and deletes them
 * at the end.
 *
 * <p>It compiles against versions 4.9 and 5. Classes and methods that differ between them are reached by reflection.
 */
public class RocketMqClassic {
    static final String RUN = "rr" + System.currentTimeMillis() % 100000000L;
    static final AtomicInteger INSTANCES = new AtomicInteger();
    static final Set<String> TOPICS = ConcurrentHashMap.newKeySet(), GROUPS = ConcurrentHashMap.newKeySet();
    static final Set<String> MASTERS = new TreeSet<>();
    static String nameServer;
    static DefaultMQAdminExt admin;

    interface Scenario {
        void run(Case c) throws Throwable;
    }

    interface Step<T> {
        void on(T t) throws Exception;
    }

    /** The client's version lacks the feature. */
    static class Skip extends RuntimeException {}

    static Method method(Object target, String name, int parameterCount) {
        return Arrays.stream(target.getClass().getMethods())
                .filter(m -> m.getName().equals(name) && m.getParameterCount() == parameterCount)
                .findFirst()
                .orElseThrow(Skip::new);
    }

    static void check(boolean good, String what) {
        if (!good) throw new AssertionError(what);
    }

    static long now() {
        return System.currentTimeMillis();
    }

    static String text(Message m) {
        return new String(m.getBody(), StandardCharsets.UTF_8);
    }

    static List<String> numbers(String prefix, int n) {
        return IntStream.range(0, n).mapToObj(i -> prefix + i).collect(Collectors.toList());
    }

    /**
     * Waits for a condition; an exception counts as "not yet" and is reported if the time runs out.
     */
    static void await(int seconds, Callable<Boolean> done, Supplier<String> what) throws Exception {
        Exception last = null;
        for (long end = now() + seconds * 1000L; now() < end; Thread.sleep(last == null ? 100 : 500))
            try {
                if (done.call()) return;
                last = null;
            } catch (Exception e) {
                last = e;
            }
        throw new AssertionError(what.get() + (last == null ? "" : ": " + last));
    }

    /** The messages that a listener received. */
    static class Inbox {
        final List<MessageExt> all = new CopyOnWriteArrayList<>();
        final List<Long> times = new CopyOnWriteArrayList<>();

        synchronized void add(MessageExt m) {
            times.add(now());
            all.add(m);
        }

        List<String> texts() {
            return all.stream().map(RocketMqClassic::text).collect(Collectors.toList());
        }

        void reach(int n, int seconds) throws Exception {
            await(seconds, () -> all.size() >= n, () -> "got " + all.size() + " of " + n);
        }

        /** Waits for these texts, once each, and checks that no more follow. */
        void exactly(List<String> want, int seconds) throws Exception {
            reach(want.size(), seconds);
            Thread.sleep(1500);
            check(all.size() == want.size() && new HashSet<>(texts()).equals(new HashSet<>(want)), "got " + texts());
        }
    }

    /** One scenario's topic, group and clients. */
    static class Case {
        final String topic, group;
        final Deque<Runnable> stops = new ArrayDeque<>();
        List<MessageQueue> queues;
        DefaultMQProducer producer;

        Case(String id) {
            topic = id + "-t";
            group = id + "-g";
        }

        void open() throws Exception {
            queues = makeTopic(topic);
            makeGroup(group);
            producer = producer(p -> {});
        }

        <T extends ClientConfig> T own(T client) {
            client.setNamesrvAddr(nameServer);
            client.setMqClientApiTimeout(10000);
            client.setInstanceName("i" + INSTANCES.incrementAndGet());
            return client;
        }

        <T extends DefaultMQProducer> T start(T p) throws Exception {
            own(p).setSendMsgTimeout(10000);
            p.start();
            stops.push(p::shutdown);
            return p;
        }

        DefaultMQProducer producer(Step<DefaultMQProducer> setUp) throws Exception {
            var p = new DefaultMQProducer(group + "-p");
            setUp.on(p);
            return start(p);
        }

        Message message(String body) {
            return new Message(topic, body.getBytes(StandardCharsets.UTF_8));
        }

        /** Sends to the queues in turn. */
        List<String> spread(String prefix, int n) throws Exception {
            for (int i = 0; i < n; i++) producer.send(message(prefix + i), queues.get(i % queues.size()));
            return numbers(prefix, n);
        }

        DefaultMQPushConsumer push(String group, Step<DefaultMQPushConsumer> setUp) throws Exception {
            var c = own(new DefaultMQPushConsumer(group));
            c.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            c.setConsumeThreadMin(2);
            c.setConsumeThreadMax(2);
            // The client may skip the heartbeat that follows a rebalance, and RocketMQ then rejects
            // its pulls until the next one (30 s by default).
            c.setHeartbeatBrokerInterval(3000);
            setUp.on(c);
            c.start();
            stops.push(c::shutdown);
            return c;
        }

        DefaultMQPushConsumer push(String group, Inbox in, Step<DefaultMQPushConsumer> setUp) throws Exception {
            return push(group, c -> {
                c.subscribe(topic, "*");
                c.registerMessageListener((MessageListenerConcurrently) (ms, x) -> {
                    ms.forEach(in::add);
                    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
                setUp.on(c);
            });
        }

        Inbox inbox(Step<DefaultMQPushConsumer> setUp) throws Exception {
            var in = new Inbox();
            push(group, in, setUp);
            return in;
        }

        Inbox inbox() throws Exception {
            return inbox(c -> {});
        }

        DefaultLitePullConsumer lite(String group, Step<DefaultLitePullConsumer> setUp) throws Exception {
            var c = own(new DefaultLitePullConsumer(group));
            c.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            setUp.on(c);
            c.start();
            stops.push(c::shutdown);
            return c;
        }

        Set<MessageQueue> held(DefaultMQPushConsumer c) {
            return c.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable().keySet().stream()
                    .filter(q -> q.getTopic().equals(topic))
                    .collect(Collectors.toSet());
        }

        void awaitSplit(DefaultMQPushConsumer a, DefaultMQPushConsumer b, int seconds) throws Exception {
            await(
                    seconds,
                    () -> Collections.disjoint(held(a), held(b)) && held(a).size() + held(b).size() == queues.size(),
                    () -> "queues " + held(a) + " and " + held(b));
        }

        long committed() throws Exception {
            return admin.examineConsumeStats(group, topic).getOffsetTable().values().stream()
                    .mapToLong(o -> o.getConsumerOffset())
                    .sum();
        }

        void awaitCommitted(long n) throws Exception {
            await(40, () -> committed() == n, () -> "committed offsets do not add up to " + n);
        }

        MessageExt deadLetter() throws Exception {
            String dlq = "%DLQ%" + group;
            TOPICS.add(dlq);
            await(30, () -> admin.examineTopicRouteInfo(dlq) != null, () -> "no " + dlq);
            var c = lite(makeGroup(group + "-d"), x -> {});
            c.assign(c.fetchMessageQueues(dlq));
            return poll(c, 1, 30).get(0);
        }
    }

    static List<MessageQueue> makeTopic(String name) throws Exception {
        TOPICS.add(name);
        for (String master : MASTERS) admin.createAndUpdateTopicConfig(master, new TopicConfig(name, 4, 4, 6));
        List<MessageQueue> queues = new ArrayList<>();
        await(
                30,
                () -> {
                    queues.clear();
                    for (var d : admin.examineTopicRouteInfo(name).getQueueDatas())
                        for (int i = 0; i < d.getWriteQueueNums(); i++)
                            queues.add(new MessageQueue(name, d.getBrokerName(), i));
                    return queues.size() >= 4 * MASTERS.size();
                },
                () -> "the route of "
                        + name
                        + " has "
                        + queues.size()
                        + " queues, not 4 for each of "
                        + MASTERS.size()
                        + " master addresses");
        Collections.sort(queues);
        return queues;
    }

    /** Waits for a route whose brokers have these settings, each as READ/WRITE/PERM. */
    static void awaitRoute(String topic, List<String> want) throws Exception {
        await(
                30,
                () -> admin.examineTopicRouteInfo(topic).getQueueDatas().stream()
                        .map(d -> d.getReadQueueNums() + "/" + d.getWriteQueueNums() + "/" + d.getPerm())
                        .collect(Collectors.toList())
                        .equals(want),
                () -> "the route of " + topic + " is not " + want);
    }

    static void updateTopic(String topic, int read, int write, int perm) throws Exception {
        for (String master : MASTERS)
            admin.createAndUpdateTopicConfig(master, new TopicConfig(topic, read, write, perm));
        awaitRoute(topic, Collections.nCopies(MASTERS.size(), read + "/" + write + "/" + perm));
    }

    static String makeGroup(String name) throws Exception {
        GROUPS.add(name);
        for (String master : MASTERS) updateGroup(master, name, true);
        return name;
    }

    static void updateGroup(String master, String name, boolean isEnabled) throws Exception {
        Method create = method(admin, "createAndUpdateSubscriptionGroupConfig", 2);
        Object config = create.getParameterTypes()[1].getConstructor().newInstance();
        method(config, "setGroupName", 1).invoke(config, name);
        method(config, "setConsumeEnable", 1).invoke(config, isEnabled);
        create.invoke(admin, master, config);
    }

    static List<MessageExt> poll(DefaultLitePullConsumer c, int n, int seconds) throws Exception {
        List<MessageExt> got = new ArrayList<>();
        await(
                seconds,
                () -> {
                    got.addAll(c.poll(300));
                    return got.size() >= n;
                },
                () -> "polled " + got.size() + " of " + n);
        return got;
    }

    static TransactionMQProducer transactional(
            Case c, Function<String, LocalTransactionState> first, Function<String, LocalTransactionState> asked)
            throws Exception {
        var p = new TransactionMQProducer(c.group + "-tx");
        p.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message m, Object arg) {
                return first.apply(text(m));
            }

            public LocalTransactionState checkLocalTransaction(MessageExt m) {
                return m.getTopic().equals(c.topic) ? asked.apply(text(m)) : LocalTransactionState.UNKNOW;
            }
        });
        return c.start(p);
    }

    static Map<String, Scenario> scenarios() {
        Map<String, Scenario> all = new LinkedHashMap<>();
        // The slow tests come first, so that they overlap with the rest.
        all.put("transaction_check_back", c -> {
            Inbox in = c.inbox();
            Set<String> asked = ConcurrentHashMap.newKeySet();
            var p = transactional(c, s -> LocalTransactionState.UNKNOW, s -> {
                asked.add(s);
                return s.equals("yes") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
            });
            p.sendMessageInTransaction(c.message("no"), null);
            p.sendMessageInTransaction(c.message("yes"), null);
            Thread.sleep(2000);
            check(in.all.isEmpty() || !asked.isEmpty(), "seen before it was committed");
            await(130, () -> asked.size() == 2, () -> "asked about " + asked);
            in.exactly(List.of("yes"), 20);
        });
        all.put("retry_then_dead_letter", c -> {
            Inbox in = new Inbox();
            List<String> seen = new CopyOnWriteArrayList<>();
            c.push(c.group, x -> {
                x.subscribe(c.topic, "*");
                x.setMaxReconsumeTimes(2);
                x.registerMessageListener((MessageListenerConcurrently) (ms, context) -> {
                    seen.add(ms.get(0).getTopic()
                            + "/"
                            + ms.get(0).getTags()
                            + "/"
                            + ms.get(0).getReconsumeTimes());
                    in.add(ms.get(0));
                    context.setDelayLevelWhenNextConsume(1);
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                });
            });
            Message m = c.message("bad");
            m.setTags("T");
            SendResult r = c.producer.send(m);
            in.reach(3, 120);
            MessageExt dead = c.deadLetter();
            check(seen.equals(numbers(c.topic + "/T/", 3)), "deliveries " + seen);
            check(in.all.get(1).getDelayTimeLevel() == 1, "retry " + in.all.get(1));
            check(in.all.stream().allMatch(x -> x.getMsgId().equals(r.getMsgId())), "the id changed");
            check(
                    text(dead).equals("bad")
                            && dead.getMsgId().equals(r.getMsgId())
                            && c.topic.equals(dead.getProperty("RETRY_TOPIC")),
                    "dead letter " + dead);
            c.awaitCommitted(1);
        });
        all.put("reset_offset_of_live_group", c -> {
            Inbox in = c.inbox();
            c.spread("old", 8);
            Thread.sleep(1500);
            long between = now();
            Thread.sleep(1500);
            c.spread("new", 8);
            in.reach(16, 40);
            c.awaitCommitted(16);
            check(
                    admin.resetOffsetByTimestamp(c.topic, c.group, between, true)
                                    .size()
                            == c.queues.size(),
                    "not every queue was reset");
            in.reach(24, 90);
            Thread.sleep(2000);
            check(
                    in.all.size() == 24
                            && new HashSet<>(in.texts().subList(16, 24)).equals(new HashSet<>(numbers("new", 8))),
                    "got " + in.texts());
        });
        all.put("reset_offset_of_suspended_consumer", c -> {
            Inbox in = new Inbox();
            var consumer = c.push(c.group, in, x -> {});
            int n = c.queues.size();
            c.spread("first", n);
            c.awaitCommitted(n);
            consumer.suspend();
            // These end the held pulls. A pull that has just expired gets none, and the reset skips its message.
            c.spread("held", n);
            long pullsExpireAt = System.currentTimeMillis() + 30_000;
            await(40, () -> in.all.size() >= 2 * n || System.currentTimeMillis() > pullsExpireAt, () -> "pulls are held");
            c.spread("skipped", n);
            for (var q : c.queues) await(20, () -> c.producer.maxOffset(q) == 3, () -> "not stored");
            admin.resetOffsetByTimestamp(c.topic, c.group, -1, true);
            consumer.getOffsetStore().persistAll(new HashSet<>(c.queues));
            in.all.clear();
            consumer.resume();
            in.exactly(c.spread("later", n), 90);
        });
        all.put("group_paused_at_one_broker", c -> {
            String paused = MASTERS.iterator().next();
            updateGroup(paused, c.group, false);
            List<String> sent = c.spread("m", c.queues.size());
            Inbox in = c.inbox();
            int others = sent.size() - sent.size() / MASTERS.size();
            in.reach(others, 40);
            c.awaitCommitted(others);
            check(in.all.size() == others, "got " + in.texts());
            updateGroup(paused, c.group, true);
            in.exactly(sent, 40);
        });
        all.put("pop_mode_push_consumer", c -> {
            Method setMode = method(admin, "setMessageRequestMode", 6);
            Object pop = setMode.getParameterTypes()[3].getField("POP").get(null);
            for (String master : MASTERS) setMode.invoke(admin, master, c.topic, c.group, pop, 0, 10000L);
            Inbox in = new Inbox();
            c.push(c.group, x -> {
                x.subscribe(c.topic, "*");
                method(x, "setClientRebalance", 1).invoke(x, false);
                x.registerMessageListener((MessageListenerConcurrently) (ms, context) -> {
                    in.add(ms.get(0));
                    return text(ms.get(0)).equals("m0") && ms.get(0).getReconsumeTimes() == 0
                            ? ConsumeConcurrentlyStatus.RECONSUME_LATER
                            : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
            });
            List<String> want = new ArrayList<>(c.spread("m", 8));
            want.add("m0");
            in.exactly(want, 90);
            check(in.all.get(0).getProperty("POP_CK") != null, "pulled, not popped");
        });
        all.put("send_sync_roundtrip", c -> {
            Message m = new Message(c.topic, "T", "k1 k2", 7, "h\u00e9\u4e2d".getBytes(StandardCharsets.UTF_8), true);
            m.putUserProperty("color", "red");
            MessageQueue q = c.queues.get(1);
            SendResult first = c.producer.send(c.message("first"), q), r = c.producer.send(m, q);
            check(
                    r.getSendStatus() == SendStatus.SEND_OK
                            && first.getQueueOffset() == 0
                            && r.getQueueOffset() == 1
                            && r.getMessageQueue().equals(q),
                    "result " + r);
            Inbox in = c.inbox();
            in.exactly(List.of("first", "h\u00e9\u4e2d"), 30);
            MessageExt g = in.all.stream()
                    .filter(x -> x.getQueueOffset() == 1)
                    .findFirst()
                    .get();
            check(
                    g.getMsgId().equals(r.getMsgId()) && g.getQueueId() == q.getQueueId() && g.getReconsumeTimes() == 0,
                    "place " + g);
            check(((MessageClientExt) g).getOffsetMsgId().equals(r.getOffsetMsgId()), "offset id " + g);
            check(
                    g.getTags().equals("T")
                            && g.getKeys().equals("k1 k2")
                            && g.getFlag() == 7
                            && "red".equals(g.getUserProperty("color")),
                    "properties " + g);
            check(
                    Math.abs(g.getBornTimestamp() - now()) < 60000 && Math.abs(g.getStoreTimestamp() - now()) < 60000,
                    "times " + g);
        });
        all.put("send_async", c -> {
            var good = new CountDownLatch(200);
            for (String s : numbers("m", 200))
                c.producer.send(c.message(s), new SendCallback() {
                    public void onSuccess(SendResult r) {
                        if (r.getSendStatus() == SendStatus.SEND_OK) good.countDown();
                    }

                    public void onException(Throwable t) {
                        t.printStackTrace();
                    }
                });
            check(good.await(30, TimeUnit.SECONDS), good.getCount() + " not confirmed");
            c.inbox().exactly(numbers("m", 200), 30);
        });
        all.put("send_oneway", c -> {
            for (String s : numbers("m", 20)) c.producer.sendOneway(c.message(s));
            c.inbox().exactly(numbers("m", 20), 30);
        });
        all.put("send_batch", c -> {
            List<Message> batch = new ArrayList<>();
            for (String s : numbers("m", 10)) {
                Message m = c.message(s);
                m.setTags("t" + s);
                batch.add(m);
            }
            SendResult r = c.producer.send(batch);
            check(r.getQueueOffset() == 0 && r.getOffsetMsgId().split(",").length == 10, "result " + r);
            Inbox in = c.inbox();
            in.exactly(numbers("m", 10), 30);
            for (MessageExt m : in.all)
                check(
                        text(m).equals("m" + m.getQueueOffset())
                                && m.getTags().equals("t" + text(m))
                                && m.getMsgId().equals(r.getMsgId().split(",")[(int) m.getQueueOffset()]),
                        "message " + m);
        });
        all.put("compressed_large_bodies", c -> {
            byte[] body = new byte[3 << 20];
            Random random = new Random(1);
            for (int i = 0; i < body.length; i++) body[i] = (byte) ('a' + random.nextInt(4));
            c.producer.send(new Message(c.topic, "ZLIB", body));
            int sent = 1;
            try {
                for (var type : List.of(CompressionType.LZ4, CompressionType.ZSTD)) {
                    c.producer(p -> method(p, "setCompressType", 1).invoke(p, type))
                            .send(new Message(c.topic, type.name(), body));
                    sent++;
                }
            } catch (Skip version4) {
                // Its producers have one codec for the whole JVM.
            }
            Inbox in = c.inbox();
            in.reach(sent, 40);
            for (MessageExt m : in.all) check(Arrays.equals(m.getBody(), body), m.getTags() + " differs");
        });
        all.put("push_two_members_rebalance", c -> {
            Inbox inA = new Inbox(), inB = new Inbox();
            int n = c.queues.size();
            var a = c.push(c.group, inA, x -> {});
            await(30, () -> c.held(a).size() == n, () -> "alone it has " + c.held(a));
            // Members rebalance every 20 s. A faster rebalance requires the broker's
            // notification.
            var b = c.push(c.group, inB, x -> {});
            await(10, () -> c.held(a).size() == n / 2, () -> "it keeps " + c.held(a));
            c.awaitSplit(a, b, 10);
            c.spread("m", 4 * n);
            inA.reach(2 * n, 30);
            inB.reach(2 * n, 30);
            c.awaitCommitted(4 * n);
            check(
                    inA.all.size() == 2 * n
                            && inB.all.size() == 2 * n
                            && Collections.disjoint(inA.texts(), inB.texts()),
                    inA.texts() + " and " + inB.texts());
            b.shutdown();
            await(10, () -> c.held(a).size() == n, () -> "after the other left it has " + c.held(a));
            inA.all.clear();
            inA.exactly(c.spread("later", 2 * n), 30);
        });
        all.put("allocation_strategies", c -> {
            var oneRoom = new AllocateMachineRoomNearby.MachineRoomResolver() {
                public String brokerDeployIn(MessageQueue q) {
                    return "east";
                }

                public String consumerDeployIn(String id) {
                    return "east";
                }
            };
            IntFunction<AllocateMessageQueueStrategy> byConfig = member -> {
                var s = new AllocateMessageQueueByConfig();
                s.setMessageQueueList(member == 0 ? c.queues.subList(0, 1) : c.queues.subList(1, c.queues.size()));
                return s;
            };
            List<IntFunction<AllocateMessageQueueStrategy>> strategies = List.of(
                    m -> new AllocateMessageQueueAveragelyByCircle(),
                    m -> new AllocateMessageQueueConsistentHash(),
                    m -> new AllocateMachineRoomNearby(new AllocateMessageQueueAveragely(), oneRoom),
                    byConfig);
            for (int i = 0; i < strategies.size(); i++) {
                var strategy = strategies.get(i);
                String group = makeGroup(c.group + i);
                Inbox in = new Inbox();
                var a = c.push(group, in, x -> x.setAllocateMessageQueueStrategy(strategy.apply(0)));
                var b = c.push(group, in, x -> x.setAllocateMessageQueueStrategy(strategy.apply(1)));
                List<String> ids = Stream.of(a, b)
                        .map(ClientConfig::buildMQClientId)
                        .sorted()
                        .collect(Collectors.toList());
                Set<MessageQueue> ofA =
                        new HashSet<>(strategy.apply(0).allocate(group, a.buildMQClientId(), c.queues, ids));
                await(30, () -> c.held(a).equals(ofA), () -> strategy.apply(0).getName() + " gave " + c.held(a));
                c.awaitSplit(a, b, 30);
                List<String> sent = c.spread("s" + i + "-", c.queues.size());
                await(
                        30,
                        () -> in.texts().containsAll(sent),
                        () -> strategy.apply(0).getName() + " got " + in.texts());
                a.shutdown();
                b.shutdown();
            }
        });
        all.put("group_goes_on_after_restart", c -> {
            Inbox in = new Inbox();
            var first = c.push(c.group, in, x -> {});
            in.exactly(c.spread("a", 12), 30);
            first.shutdown();
            c.awaitCommitted(12);
            List<String> later = c.spread("b", 12);
            c.inbox().exactly(later, 30);
        });
        all.put("broadcasting", c -> {
            Step<DefaultMQPushConsumer> broadcast =
                    x -> x.setMessageModel(Enum.valueOf(x.getMessageModel().getDeclaringClass(), "BROADCASTING"));
            Inbox a = c.inbox(broadcast), b = c.inbox(broadcast);
            List<String> sent = c.spread("m", 12);
            a.exactly(sent, 30);
            b.exactly(sent, 30);
        });
        all.put("orderly_with_a_failure", c -> {
            Inbox in = new Inbox();
            var failed = new AtomicBoolean();
            Step<DefaultMQPushConsumer> orderly = x -> {
                x.subscribe(c.topic, "*");
                x.registerMessageListener((MessageListenerOrderly) (ms, context) -> {
                    if (text(ms.get(0)).equals("1:5") && !failed.getAndSet(true))
                        return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
                    in.add(ms.get(0));
                    return ConsumeOrderlyStatus.SUCCESS;
                });
            };
            var a = c.push(c.group, orderly);
            var b = c.push(c.group, orderly);
            await(
                    70,
                    () -> c.held(a).size() == c.held(b).size()
                            && Collections.disjoint(c.held(a), c.held(b))
                            && !c.held(a).isEmpty(),
                    () -> "locks " + c.held(a) + " and " + c.held(b));
            for (int i = 0; i < 20; i++)
                for (int key = 0; key < 4; key++)
                    c.producer.send(c.message(key + ":" + i), (qs, m, k) -> qs.get((int) k % qs.size()), key);
            in.reach(80, 60);
            check(failed.get(), "no failure");
            for (int key = 0; key < 4; key++) {
                String prefix = key + ":";
                check(
                        in.texts().stream()
                                .filter(s -> s.startsWith(prefix))
                                .collect(Collectors.toList())
                                .equals(numbers(prefix, 20)),
                        "order " + in.texts());
            }
        });
        all.put("orderly_dead_letter", c -> {
            Inbox in = new Inbox();
            c.producer.send(c.message("bad"), c.queues.get(0));
            c.producer.send(c.message("good"), c.queues.get(0));
            c.push(c.group, x -> {
                x.subscribe(c.topic, "*");
                x.setMaxReconsumeTimes(2);
                x.setSuspendCurrentQueueTimeMillis(100);
                x.registerMessageListener((MessageListenerOrderly) (ms, context) -> {
                    in.add(ms.get(0));
                    return text(ms.get(0)).equals("bad")
                            ? ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT
                            : ConsumeOrderlyStatus.SUCCESS;
                });
            });
            in.reach(4, 60);
            check(text(c.deadLetter()).equals("bad"), "dead letter");
            check(in.texts().equals(List.of("bad", "bad", "bad", "good")), "got " + in.texts());
        });
        all.put("filter_by_tag", c -> {
            for (String tag : List.of("A", "B", "C", "Aa", "BB")) {
                Message m = c.message(tag);
                m.setTags(tag);
                c.producer.send(m, c.queues.get(0));
            }
            c.producer.send(c.message("none"), c.queues.get(0));
            c.inbox(x -> x.subscribe(c.topic, "A || C || Aa")).exactly(List.of("A", "C", "Aa"), 30);
            c.awaitCommitted(6); // the offset advances past the filtered messages
        });
        all.put("filter_by_sql92", c -> {
            Inbox in = c.inbox(x -> x.subscribe(
                    c.topic, MessageSelector.bySql("TAGS = 'even' AND n BETWEEN 3 AND 8 AND absent IS NULL")));
            for (int i = 0; i < 12; i++) {
                Message m = c.message("m" + i);
                m.setTags(i % 2 == 0 ? "even" : "odd");
                m.putUserProperty("n", "" + i);
                c.producer.send(m);
            }
            in.exactly(List.of("m4", "m6", "m8"), 30);
        });
        all.put("widened_filter_skips_nothing", c -> {
            Inbox in = new Inbox();
            var consumer = c.push(c.group, in, x -> x.subscribe(c.topic, MessageSelector.bySql("TAGS = 'a'")));
            Step<String> send = body -> c.producer.send(new Message(c.topic, body.substring(0, 1), body.getBytes()), c.queues.get(0));
            send.on("a1");
            in.reach(1, 60);
            Thread.sleep(1000); // the next pull is held
            consumer.subscribe(c.topic, MessageSelector.bySql("TAGS IN ('a', 'b')"));
            Thread.sleep(1000);
            for (String body : List.of("b1", "b2", "a2")) send.on(body);
            in.exactly(List.of("a1", "b1", "b2", "a2"), 40);
        });
        all.put("earliest_store_time", c -> {
            long empty = c.producer.earliestMsgStoreTime(c.queues.get(0)), before = now();
            check(empty == -1, "an empty queue has the time " + empty);
            c.producer.send(c.message("first"), c.queues.get(0));
            long after = now();
            Thread.sleep(1000);
            c.producer.send(c.message("second"), c.queues.get(0));
            long time = c.producer.earliestMsgStoreTime(c.queues.get(0));
            check(before <= time && time <= after, time + " is not between " + before + " and " + after);
        });
        all.put("size_limit_applies_to_the_compressed_body", c -> {
            String body = "0123456789".repeat(1_500_000);
            var producer = c.producer(p -> p.setMaxMessageSize(16 << 20));
            for (int i = 0; i < 2; i++) producer.send(c.message(body), c.queues.get(0));
            Inbox in = c.inbox();
            in.reach(2, 60);
            check(in.all.stream().allMatch(m -> text(m).equals(body)), "the body changed");
            in.all.clear();
        });
        all.put("system_topics", c -> {
            var api = c.producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
            Set<String> topics = api.getSystemTopicList(10000).getTopicList();
            String broker = c.queues.get(0).getBrokerName();
            check(topics.containsAll(List.of(broker, "TBW102", "RMQ_SYS_TRACE_TOPIC")) && !topics.contains(c.topic), "got " + topics);
            var route = admin.examineTopicRouteInfo(broker).getBrokerDatas();
            check(route.size() == 1 && route.get(0).getBrokerName().equals(broker), "route " + route);
        });
        all.put("resend_to_one_consumer", c -> {
            var in = new Inbox();
            String client = c.push(c.group, in, x -> {}).buildMQClientId();
            SendResult sent = c.producer.send(c.message("again"));
            in.reach(1, 40);
            var result = admin.consumeMessageDirectly(c.group, client, c.topic, sent.getOffsetMsgId());
            check(result.getConsumeResult().name().equals("CR_SUCCESS"), "result " + result);
            in.exactly(List.of("again", "again"), 10);
        });
        all.put("delay_level", c -> {
            Inbox in = c.inbox();
            Message m = c.message("late");
            m.setDelayTimeLevel(2);
            long sent = now();
            SendResult r = c.producer.send(m);
            in.exactly(List.of("late"), 40);
            long took = in.times.get(0) - sent;
            check(took >= 4900 && took < 15000, "level 2 is 5 s, took " + took + " ms");
            check(in.all.get(0).getDelayTimeLevel() == 2 && in.all.get(0).getProperty("TIMER_DELIVER_MS") == null, "got " + in.all);
            check(in.all.get(0).getMsgId().equals(r.getMsgId()), "the id changed");
        });
        all.put("timer", c -> {
            Inbox in = c.inbox();
            long sent = now();
            for (var e : Map.of("TIMER_DELIVER_MS", sent + 7000, "TIMER_DELAY_SEC", 7L, "TIMER_DELAY_MS", 7000L)
                    .entrySet()) {
                Message m = c.message(e.getKey());
                MessageAccessor.putProperty(m, e.getKey(), "" + e.getValue());
                c.producer.send(m);
            }
            in.exactly(List.of("TIMER_DELIVER_MS", "TIMER_DELAY_SEC", "TIMER_DELAY_MS"), 40);
            for (long at : in.times) check(at - sent >= 6900 && at - sent < 17000, "took " + (at - sent) + " ms");
            for (MessageExt m : in.all)
                for (String name : in.texts()) check((m.getProperty(name) != null) == name.equals(text(m)), name + " in " + m);
            // A message whose timer has fired ignores a new one.
            MessageAccessor.putProperty(in.all.get(0), "TIMER_DELAY_SEC", "3600");
            c.producer.send(in.all.get(0));
            in.reach(4, 30);
        });
        all.put("recall", c -> {
            Method recall = method(c.producer, "recallMessage", 2);
            Inbox in = c.inbox();
            SendResult last = null;
            for (String s : List.of("kept", "recalled")) {
                Message m = c.message(s);
                MessageAccessor.putProperty(m, "TIMER_DELAY_SEC", "8");
                last = c.producer.send(m);
            }
            Object handle = method(last, "getRecallHandle", 0).invoke(last);
            check(
                    last.getMsgId().equals(recall.invoke(c.producer, c.topic, handle)),
                    "the response is not the message's id");
            in.reach(1, 40);
            Thread.sleep(2000);
            in.exactly(List.of("kept"), 1);
        });
        all.put("transaction_commit_and_rollback", c -> {
            Inbox in = c.inbox();
            var p = transactional(
                    c,
                    s -> s.equals("yes")
                            ? LocalTransactionState.COMMIT_MESSAGE
                            : LocalTransactionState.ROLLBACK_MESSAGE,
                    s -> LocalTransactionState.UNKNOW);
            p.sendMessageInTransaction(c.message("no"), null);
            SendResult r = p.sendMessageInTransaction(c.message("yes"), null);
            in.exactly(List.of("yes"), 30);
            check(in.all.get(0).getMsgId().equals(r.getMsgId()), "the id changed");
        });
        all.put("lite_pull_subscribe_and_commit", c -> {
            List<String> sent = c.spread("m", 12);
            var lite = c.lite(c.group, x -> {
                x.subscribe(c.topic, "*");
                x.setAutoCommit(false);
            });
            check(
                    poll(lite, 12, 40).stream()
                            .map(RocketMqClassic::text)
                            .collect(Collectors.toSet())
                            .equals(new HashSet<>(sent)),
                    "other messages");
            lite.commitSync();
            c.awaitCommitted(12);
        });
        all.put("lite_pull_assign_and_seek", c -> {
            MessageQueue q = c.queues.get(2);
            long between = 0;
            for (int i = 0; i < 10; i++) {
                if (i == 6) {
                    Thread.sleep(1000);
                    between = now();
                    Thread.sleep(1000);
                }
                c.producer.send(c.message("m" + i), q);
            }
            var lite = c.lite(c.group, x -> x.setAutoCommit(false));
            lite.assign(List.of(q));
            poll(lite, 10, 30);
            check(lite.offsetForTimestamp(q, between) == 6, "offset by time " + lite.offsetForTimestamp(q, between));
            lite.seek(q, 7);
            check(text(poll(lite, 3, 40).get(0)).equals("m7"), "after seek");
            lite.seekToBegin(q);
            check(text(poll(lite, 10, 40).get(0)).equals("m0"), "after seekToBegin");
        });
        all.put("query_by_key_and_id", c -> {
            c.spread("other", 4);
            Message m = c.message("wanted");
            m.setKeys(List.of("order-1", "user-2"));
            SendResult r = c.producer.send(m);
            await(
                    20,
                    () -> admin.queryMessage(c.topic, "user-2", 32, 0, Long.MAX_VALUE).getMessageList().stream()
                            .map(RocketMqClassic::text)
                            .collect(Collectors.toList())
                            .equals(List.of("wanted")),
                    () -> "by key");
            check(text(c.producer.viewMessage(c.topic, r.getOffsetMsgId())).equals("wanted"), "by offset id");
            check(text(admin.viewMessage(c.topic, r.getMsgId())).equals("wanted"), "by the client's id");
        });
        all.put("request_reply", c -> {
            var replier = c.producer(p -> p.setProducerGroup(c.group + "-r"));
            var consumer = c.push(c.group, x -> {
                x.subscribe(c.topic, "*");
                x.registerMessageListener((MessageListenerConcurrently) (ms, context) -> {
                    try {
                        replier.send(MessageUtil.createReplyMessage(
                                ms.get(0), ("re:" + text(ms.get(0))).getBytes(StandardCharsets.UTF_8)));
                    } catch (Exception e) {
                        e.printStackTrace();
                    }
                    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
            });
            await(30, () -> c.held(consumer).size() == c.queues.size(), () -> "no queues");
            for (String s : numbers("q", 3))
                check(text(c.producer.request(c.message(s), 20000)).equals("re:" + s), "another answer");
        });
        all.put("admin_sees_topic_group_and_lag", c -> {
            Inbox in = new Inbox();
            var consumer = c.push(c.group, in, x -> {});
            in.exactly(c.spread("m", 8), 30);
            c.awaitCommitted(8);
            check(admin.fetchAllTopicList().getTopicList().contains(c.topic), "topic list");
            var connections = admin.examineConsumerConnectionInfo(c.group);
            check(
                    connections.getConnectionSet().size() == 1
                            && connections.getSubscriptionTable().containsKey(c.topic),
                    "connections");
            check(admin.queryTopicConsumeByWho(c.topic).getGroupList().contains(c.group), "groups of the topic");
            check(
                    admin.getConsumerRunningInfo(c.group, consumer.buildMQClientId(), false)
                            .getMqTable()
                            .keySet()
                            .containsAll(c.queues),
                    "running info");
            consumer.shutdown();
            c.spread("unread", 5);
            await(
                    10,
                    () -> admin.examineTopicStats(c.topic).getOffsetTable().values().stream()
                                    .mapToLong(o -> o.getMaxOffset())
                                    .sum()
                            == 13,
                    () -> "topic status");
            check(admin.examineConsumeStats(c.group).computeTotalDiff() == 5, "lag");
        });
        all.put("topic_made_on_first_send", c -> {
            String fresh = c.topic + "-auto";
            TOPICS.add(fresh);
            c.producer.send(new Message(fresh, "x".getBytes(StandardCharsets.UTF_8)));
            await(
                    40,
                    () -> admin.examineTopicRouteInfo(fresh)
                                    .getQueueDatas()
                                    .get(0)
                                    .getWriteQueueNums()
                            == 4,
                    () -> "no route with 4 queues");
            c.inbox(x -> x.subscribe(fresh, "*")).exactly(List.of("x"), 30);
        });
        all.put("topic_on_one_broker", c -> {
            String single = c.topic + "-one";
            TOPICS.add(single);
            var others = new TreeSet<>(MASTERS);
            admin.createAndUpdateTopicConfig(others.pollFirst(), new TopicConfig(single, 1, 1, 6));
            awaitRoute(single, List.of("1/1/6"));
            var sent = c.producer.send(new Message(single, "x".getBytes(StandardCharsets.UTF_8)));
            updateTopic(single, 1, 1, 6);
            admin.deleteTopicInBroker(others, single);
            await(10, () -> c.producer.maxOffset(sent.getMessageQueue()) == 1, () -> "the message is lost");
        });
        all.put("queues_are_retired", c -> {
            var sent = new ArrayList<>(c.spread("before", c.queues.size()));
            updateTopic(c.topic, 4, 2, 6);
            sent.addAll(c.spread("old route", c.queues.size()));
            var offered = c.producer.fetchPublishMessageQueues(c.topic);
            check(offered.size() == 2 * MASTERS.size(), "write queues " + offered);
            c.inbox().exactly(sent, 40);
            updateTopic(c.topic, 2, 2, 6);
        });
        all.put("write_only_topic_holds_messages", c -> {
            Inbox in = c.inbox(x -> x.setPollNameServerInterval(600_000));
            var sent = new ArrayList<>(c.spread("before", c.queues.size()));
            in.reach(sent.size(), 40);
            updateTopic(c.topic, 4, 4, 2);
            var held = c.spread("held", c.queues.size());
            in.exactly(sent, 1);
            updateTopic(c.topic, 4, 4, 6);
            sent.addAll(held);
            await(60, () -> in.texts().containsAll(sent), () -> "got " + in.texts());
        });
        all.put("namespace", c -> {
            makeTopic("ns%" + c.topic);
            makeGroup("ns%" + c.group);
            c.producer.send(c.message("outside"));
            c.producer(p -> p.setNamespace("ns")).send(c.message("inside"));
            Inbox in = new Inbox();
            c.push(c.group, x -> {
                x.setNamespace("ns");
                x.subscribe(c.topic, "*");
                x.registerMessageListener((MessageListenerConcurrently) (ms, context) -> {
                    ms.forEach(in::add);
                    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
            });
            in.exactly(List.of("inside"), 30);
            check(
                    in.all.get(0).getTopic().equals(c.topic),
                    "topic " + in.all.get(0).getTopic());
        });
        return all;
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
        List<String> only = Arrays.asList(args).subList(1, args.length);
        admin = new DefaultMQAdminExt(10000);
        admin.setNamesrvAddr(nameServer);
        admin.setMqClientApiTimeout(10000);
        admin.setInstanceName("admin");
        admin.start();
        for (var broker : admin.examineBrokerClusterInfo().getBrokerAddrTable().values())
            MASTERS.add(broker.getBrokerAddrs().get(0L));
        ExecutorService pool = Executors.newFixedThreadPool(4);
        int i = 0;
        for (var e : scenarios().entrySet()) {
            Case c = new Case(RUN + "x" + i++);
            if (only.isEmpty() || only.contains(e.getKey()))
                pool.submit(() -> {
                    String verdict = "PASS ", why = "";
                    try {
                        c.open();
                        e.getValue().run(c);
                    } catch (Skip skip) {
                        verdict = "SKIP ";
                    } catch (Throwable t) {
                        verdict = "FAIL ";
                        why = "\n# " + (t + (t.getCause() == null ? "" : " / " + t.getCause())).replace('\n', ' ');
                    }
                    System.out.println(verdict + e.getKey() + why);
                    c.stops.forEach(Runnable::run);
                });
        }
        pool.shutdown();
        check(pool.awaitTermination(14, TimeUnit.MINUTES), "the tests do not end");
        for (String group : GROUPS) {
            TOPICS.add("%RETRY%" + group);
            for (String master : MASTERS) admin.deleteSubscriptionGroup(master, group, true);
        }
        for (String topic : TOPICS) {
            admin.deleteTopicInBroker(MASTERS, topic);
            Set<String> nameServers = Set.of(nameServer.split(";"));
            try {
                method(admin, "deleteTopicInNameServer", 2).invoke(admin, nameServers, topic);
            } catch (Skip version4) {
                method(admin, "deleteTopicInNameServer", 3).invoke(admin, nameServers, topic, null);
            }
        }
    }
}
