import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.*;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.MixAll;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.protocol.body.*;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;
import org.apache.rocketmq.tools.command.stats.StatsAllSubCommand;

/**
 * The requests of rocketmq-dashboard 2.1.0 and rocketmq-exporter: Monitoring.java NAME_SERVER [TEST].
 *
 * <p>The tests share one topic with a queue per broker, and one group. The last broker gets all messages but one per other broker, and
 * one of them becomes a dead letter. The admin client uses the VIP channel, as the dashboard does.
 */
@SuppressWarnings("deprecation")
public class Monitoring {
    static final long STARTED_AT = System.currentTimeMillis();
    static final String TOPIC = "monitored-" + STARTED_AT, GROUP = TOPIC + "-g", PRODUCERS = TOPIC + "-p", BOTH = TOPIC + "@" + GROUP;
    static final int MESSAGES = 12, BODY_BYTES = 2000;
    static final String DECIMAL = "\\d+(\\.\\d+)?(E-?\\d+)?", SIZE = DECIMAL + " ([KMGTPE]i)?B";
    /** The runtime figures that the exporter parses, by format. It also needs brokerVersion, which RocketMQ 5.5.0 lacks. */
    static final Map<String, String> FIGURES = Map.of(
        "-?\\d+", """
            bootTimestamp commitLogMaxOffset commitLogMinOffset dispatchBehindBytes dispatchMaxBuffer earliestMessageTimeStamp
            getMessageEntireTimeMax msgGetTotalTodayMorning msgGetTotalTodayNow msgGetTotalYesterdayMorning msgPutTotalTodayMorning
            msgPutTotalTodayNow msgPutTotalYesterdayMorning pageCacheLockTimeMills pullThreadPoolQueueCapacity
            pullThreadPoolQueueHeadWaitTimeMills pullThreadPoolQueueSize putMessageEntireTimeMax putMessageSizeTotal putMessageTimesTotal
            queryThreadPoolQueueCapacity queryThreadPoolQueueHeadWaitTimeMills queryThreadPoolQueueSize remainTransientStoreBufferNumbs
            sendThreadPoolQueueCapacity sendThreadPoolQueueHeadWaitTimeMills sendThreadPoolQueueSize startAcceptSendRequestTimeStamp""",
        DECIMAL, "commitLogDiskRatio consumeQueueDiskRatio putLatency99 putLatency999 putMessageAverageSize",
        DECIMAL + "( " + DECIMAL + "){0,2} *", "getFoundTps getMissTps getTotalTps getTransferredTps putTps",
        SIZE, "remainHowManyDataToFlush",
        "Total : " + SIZE + ", Free : " + SIZE + "\\.", "commitLogDirCapacity",
        "null|(\\[\\S+]:\\d+ ?){13}", "putMessageDistributeTime");
    /** The address of each broker, by name. */
    static final SortedMap<String, String> BROKERS = new TreeMap<>();
    /** The keys of the messages that the consumer got. */
    static final List<String> RECEIVED = new CopyOnWriteArrayList<>();

    static String nameServer, cluster, busyBroker;
    static DefaultMQAdminExt admin;
    static DefaultMQProducer producer;
    static DefaultMQPushConsumer consumer;
    static DefaultMQPullConsumer reader;
    static SendResult last;

    interface Step {
        void run() throws Exception;
    }

    static void check(boolean good, Object what) {
        if (!good) throw new AssertionError(what);
    }

    static void same(Object expected, Object found) {
        check(expected.equals(found), "expected " + expected + ", found " + found);
    }

    static void eventually(Step step) throws Exception {
        for (long end = System.currentTimeMillis() + 60_000; ; Thread.sleep(500))
            try {
                step.run();
                return;
            } catch (Exception | AssertionError error) {
                if (System.currentTimeMillis() > end) throw error;
            }
    }

    static int responseCode(Callable<?> request) throws Exception {
        try {
            request.call();
            return 0;
        } catch (MQClientException error) {
            return error.getResponseCode();
        }
    }

    static <C extends ClientConfig> C configured(C client) {
        client.setNamesrvAddr(nameServer);
        client.setInstanceName(client.getClass().getSimpleName());
        client.setHeartbeatBrokerInterval(3000);
        client.setMqClientApiTimeout(20_000);
        return client;
    }

    static void create(String topic, String group) throws Exception {
        var topicConfig = new TopicConfig(topic, 1, 1, 6);
        topicConfig.setAttributes(Map.of("+message.type", "NORMAL"));
        var groupConfig = new SubscriptionGroupConfig();
        groupConfig.setGroupName(group);
        for (String address : BROKERS.values()) {
            admin.createAndUpdateTopicConfig(address, topicConfig);
            admin.createAndUpdateSubscriptionGroupConfig(address, groupConfig);
        }
        eventually(() -> same(BROKERS.size(), admin.examineTopicRouteInfo(topic).getQueueDatas().size()));
    }

    static long sentTo(String address) {
        return address.equals(busyBroker) ? MESSAGES : 1;
    }

    static void start() throws Exception {
        admin = configured(new DefaultMQAdminExt(20_000));
        admin.setVipChannelEnabled(true);
        admin.start();
        admin.examineBrokerClusterInfo().getBrokerAddrTable().forEach((name, broker) -> {
            cluster = broker.getCluster();
            BROKERS.put(name, broker.selectBrokerAddr());
        });
        busyBroker = BROKERS.get(BROKERS.lastKey());
        create(TOPIC, GROUP);
        (reader = configured(new DefaultMQPullConsumer(MixAll.TOOLS_CONSUMER_GROUP))).start();
        (producer = configured(new DefaultMQProducer(PRODUCERS))).start();
        for (var broker : BROKERS.entrySet())
            for (int i = 0; i < sentTo(broker.getValue()); i++) {
                var message = new Message(TOPIC, "tag", i == 1 ? "poison" : "key-" + i, new byte[BODY_BYTES]);
                last = producer.send(message, new MessageQueue(TOPIC, broker.getKey(), 0), 20_000);
            }
        consumer = configured(new DefaultMQPushConsumer(GROUP));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            String key = messages.get(0).getKeys();
            boolean fails = key.equals("poison") && !RECEIVED.contains(key);
            RECEIVED.add(key);
            context.setDelayLevelWhenNextConsume(-1);
            return fails ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        eventually(() -> same(0L, admin.examineConsumeStats(GROUP, TOPIC).computeTotalDiff()));
    }

    static BrokerStatsItem minute(String address, String name, String key) throws Exception {
        BrokerStatsItem item = admin.viewBrokerStatsData(address, name, key).getStatsMinute();
        check(item.getTps() > 0, name + " has no rate");
        return item;
    }

    /** Checks the count and the size of the messages at each broker. */
    static void checkTraffic(String prefix, String key) throws Exception {
        for (String address : BROKERS.values()) {
            same(sentTo(address), minute(address, prefix + "_NUMS", key).getSum());
            same(sentTo(address), StatsAllSubCommand.compute24HourSum(admin.viewBrokerStatsData(address, prefix + "_NUMS", key)));
            long each = minute(address, prefix + "_SIZE", key).getSum() / sentTo(address);
            check(BODY_BYTES < each && each < BODY_BYTES + 500, "a message has " + each + " bytes");
        }
    }

    /** The messages of the busy broker, as the dashboard finds those of a period. */
    static List<MessageExt> browse(String topic) throws Exception {
        var queue = new MessageQueue(topic, BROKERS.lastKey(), 0);
        check(reader.fetchSubscribeMessageQueues(topic).contains(queue), "the route lacks " + queue);
        long first = reader.searchOffset(queue, STARTED_AT), end = reader.searchOffset(queue, System.currentTimeMillis());
        return reader.pull(queue, "*", first, (int) (end - first)).getMsgFoundList();
    }

    static Set<String> groupsAt(String address) throws Exception {
        return admin.getAllSubscriptionGroup(address, 20_000).getSubscriptionGroupTable().keySet();
    }

    /** The tests of the last minute's traffic come first, and those that add traffic last. */
    static Map<String, Step> tests() {
        Map<String, Step> all = new LinkedHashMap<>();
        all.put("topic_traffic", () -> eventually(() -> {
            checkTraffic("TOPIC_PUT", TOPIC);
            check(admin.examineTopicStats(busyBroker, TOPIC).getTopicPutTps() > 0, "the topic has no rate");
        }));
        all.put("group_traffic", () -> eventually(() -> {
            checkTraffic("GROUP_GET", BOTH);
            same(1L, minute(busyBroker, "SNDBCK_PUT_NUMS", BOTH).getSum());
            check(admin.examineConsumeStats(GROUP).getConsumeTps() > 0, "the group has no rate");
        }));
        all.put("broker_traffic", () -> eventually(() -> {
            for (String name : List.of("BROKER_PUT_NUMS", "BROKER_GET_NUMS")) check(minute(busyBroker, name, cluster).getSum() >= MESSAGES, name);
        }));
        all.put("unknown_statistic", () -> {
            for (String[] pair : new String[][] {{"NONE", TOPIC}, {"TOPIC_PUT_NUMS", "none"}, {"GROUP_GET_NUMS", TOPIC + "@none"}, {"BROKER_PUT_NUMS", "none"}})
                same(1, responseCode(() -> admin.viewBrokerStatsData(busyBroker, pair[0], pair[1])));
        });
        all.put("broker_runtime", () -> eventually(() -> {
            var table = admin.fetchBrokerRuntimeStats(busyBroker).getTable();
            FIGURES.forEach((format, keys) -> {
                for (String key : keys.split("\\s")) check(table.getOrDefault(key, "missing").matches(format), key + " is " + table.get(key));
            });
            for (String key : List.of("msgPutTotalTodayNow", "msgGetTotalTodayNow", "commitLogMaxOffset"))
                check(Long.parseLong(table.get(key)) >= MESSAGES, key + " is " + table.get(key));
            // The exporter uses it as a label.
            same(table.get("bootTimestamp"), admin.fetchBrokerRuntimeStats(busyBroker).getTable().get("bootTimestamp"));
            same(BROKERS.lastKey(), admin.getBrokerConfig(busyBroker).getProperty("brokerName"));
        }));
        all.put("producers", () -> eventually(() -> {
            List<ProducerInfo> members = admin.getAllProducerInfo(busyBroker).getData().get(PRODUCERS);
            same(List.of(producer.buildMQClientId()), members.stream().map(ProducerInfo::getClientId).toList());
            check(members.get(0).getLastUpdateTimestamp() > STARTED_AT, members);
            same(1, admin.examineProducerConnectionInfo(PRODUCERS, TOPIC).getConnectionSet().size());
        }));
        all.put("topics", () -> {
            var system = producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl().getSystemTopicList(20_000).getTopicList();
            check(system.contains(cluster) && system.containsAll(BROKERS.keySet()) && !system.contains(TOPIC), system);
            check(admin.fetchAllTopicList().getTopicList().contains(TOPIC), "the topic is not listed");
            same("NORMAL", admin.getAllTopicConfig(busyBroker, 20_000).getTopicConfigTable().get(TOPIC).getAttributes().get("message.type"));
            same(1, admin.examineTopicConfig(busyBroker, TOPIC).getWriteQueueNums());
            same(Set.of(cluster), admin.getTopicClusterList(TOPIC));
            same((long) MESSAGES, admin.examineTopicStats(TOPIC).getOffsetTable().get(last.getMessageQueue()).getMaxOffset());
            same(Set.of(GROUP), admin.queryTopicConsumeByWho(TOPIC).getGroupList());
        });
        all.put("consumers", () -> {
            var progress = admin.examineConsumeStats(busyBroker, GROUP, null, 20_000).getOffsetTable().get(last.getMessageQueue());
            same((long) MESSAGES, progress.getConsumerOffset());
            check(progress.getLastTimestamp() > STARTED_AT, "the last message is from " + progress.getLastTimestamp());
            same(1, admin.examineConsumerConnectionInfo(GROUP, busyBroker).getConnectionSet().size());
            var running = admin.getConsumerRunningInfo(GROUP, consumer.buildMQClientId(), false);
            check(running.getMqTable().containsKey(last.getMessageQueue()) && running.getStatusTable().containsKey(TOPIC), running.formatString());
        });
        all.put("messages", () -> {
            same(MESSAGES, browse(TOPIC).size());
            same(PullStatus.NO_NEW_MSG, reader.pull(last.getMessageQueue(), "*", MESSAGES, 1).getPullStatus());
            same(BROKERS.size(), admin.queryMessage(TOPIC, "key-0", 64, 0, System.currentTimeMillis()).getMessageList().size());
            var tracks = admin.messageTrackDetail(admin.queryMessage(cluster, TOPIC, last.getMsgId()));
            same(List.of(GROUP + " CONSUMED"), tracks.stream().map(track -> track.getConsumerGroup() + " " + track.getTrackType()).toList());
        });
        all.put("resend_dead_letter", () -> {
            eventually(() -> same(1, browse(MixAll.getDLQTopic(GROUP)).size()));
            MessageExt dead = browse(MixAll.getDLQTopic(GROUP)).get(0);
            String topic = dead.getProperty("RETRY_TOPIC"), id = dead.getProperty("ORIGIN_MESSAGE_ID");
            same(CMResult.CR_SUCCESS, admin.consumeMessageDirectly(GROUP, consumer.buildMQClientId(), topic, id).getConsumeResult());
            same(2, Collections.frequency(RECEIVED, "poison"));
        });
        all.put("reset_and_skip", () -> {
            same(0L, admin.resetOffsetByTimestamp(TOPIC, GROUP, STARTED_AT, true).get(last.getMessageQueue()));
            eventually(() -> check(Collections.frequency(RECEIVED, "key-2") > 1, RECEIVED));
            same((long) MESSAGES, admin.resetOffsetByTimestamp(TOPIC, GROUP, -1, true).get(last.getMessageQueue()));
        });
        all.put("topic_without_a_type", () -> {
            String topic = TOPIC + "-untyped";
            admin.createAndUpdateTopicConfig(busyBroker, new TopicConfig(topic, 1, 1, 6));
            same(Map.of(), admin.getAllTopicConfig(busyBroker, 20_000).getTopicConfigTable().get(topic).getAttributes());
        });
        all.put("create_and_delete", () -> {
            String topic = TOPIC + "-new", group = GROUP + "-new";
            create(topic, group);
            for (String address : BROKERS.values()) eventually(() -> check(groupsAt(address).contains(group), "the group is not listed"));
            for (String address : BROKERS.values()) {
                admin.deleteSubscriptionGroup(address, group, true);
                for (String own : List.of(MixAll.getRetryTopic(group), MixAll.getDLQTopic(group))) {
                    admin.deleteTopicInBroker(Set.of(address), own);
                    admin.deleteTopicInNameServer(Set.of(nameServer.split(";")), own);
                }
            }
            eventually(() -> check(!groupsAt(busyBroker).contains(group), "the group is still listed"));
            admin.deleteTopicInBroker(Set.copyOf(BROKERS.values()), topic);
            admin.deleteTopicInNameServer(Set.of(nameServer.split(";")), topic);
            eventually(() -> same(17, responseCode(() -> admin.examineTopicRouteInfo(topic))));
        });
        return all;
    }

    static boolean passes(String name, Step step) {
        try {
            step.run();
            return true;
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            System.out.println("FAIL " + name + "\n# " + error.toString().replace('\n', ' '));
            return false;
        }
    }

    public static void main(String[] args) {
        nameServer = args[0];
        if (passes("(all)", Monitoring::start))
            tests().forEach((name, test) -> {
                if ((args.length == 1 || args[1].equals(name)) && passes(name, test)) System.out.println("PASS " + name);
            });
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }
}
