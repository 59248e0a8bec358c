import java.util.*;
import java.util.concurrent.*;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Scenarios with the classic Java client 4.4.0: RocketMqVip NAME_SERVER [TEST].
 *
 * <p>By default it sends most requests to a broker's VIP port, and names no broker in them. It lacks much of the API that
 * RocketMqClassic.java uses. Each queue gets different data, so that a request at the wrong broker fails the test.
 */
public class RocketMqVip {
    static final int QUEUES_PER_BROKER = 2, WAIT_LIMIT_S = 130;
    static String nameServer;

    final String topic = "vip-" + UUID.randomUUID(), group = topic + "-g";
    /** It is not shared: if two threads of this version connect to an address, one may close the other's connection. */
    final DefaultMQAdminExt admin = configured(new DefaultMQAdminExt());
    final DefaultMQProducer producer = configured(new DefaultMQProducer(topic + "-p"));
    final DefaultMQPushConsumer consumer = configured(new DefaultMQPushConsumer(group));
    final List<MessageQueue> queues = new ArrayList<>();
    final List<String> received = new CopyOnWriteArrayList<>();

    interface Scenario {
        void run(RocketMqVip test) throws Exception;
    }

    RocketMqVip() throws Exception {
        admin.start();
        for (var broker : admin.examineBrokerClusterInfo().getBrokerAddrTable().values()) {
            admin.createAndUpdateTopicConfig(broker.selectBrokerAddr(), new TopicConfig(topic, QUEUES_PER_BROKER, QUEUES_PER_BROKER, 6));
            for (int id = 0; id < QUEUES_PER_BROKER; id++) queues.add(new MessageQueue(topic, broker.getBrokerName(), id));
        }
        producer.start();
        await("the route", Set.copyOf(queues), () -> Set.copyOf(producer.fetchPublishMessageQueues(topic)));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
    }

    void sendAndConsume() throws Exception {
        List<String> sent = fillQueues();
        for (int i = 0; i < queues.size(); i++) {
            var queue = queues.get(i);
            await("the end of " + queue, i + 1L, () -> producer.maxOffset(queue));
        }
        consume(0);
        awaitConsumed(sent);
    }

    void orderly() throws Exception {
        List<String> sent = fillQueues();
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            messages.forEach(message -> received.add(text(message)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        awaitConsumed(sent);
        expect("the order per queue", sent, received.stream().sorted(Comparator.comparing(body -> Integer.valueOf(body.split(":")[0]))).toList());
    }

    void retry() throws Exception {
        List<String> sent = fillQueues();
        consume(1);
        awaitConsumed(sent);
        var retried = admin.examineTopicStats("%RETRY%" + group).getOffsetTable().values();
        expect("messages in the retry topic", (long) sent.size(), retried.stream().mapToLong(queue -> queue.getMaxOffset()).sum());
    }

    /** The half message arrives at the VIP port. The heartbeat, the check and the verdict use the main port. */
    void transactions() throws Exception {
        var transactional = configured(new TransactionMQProducer(topic + "-tx"));
        transactional.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message message, Object state) {
                return (LocalTransactionState) state;
            }

            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return text(message).startsWith("UNKNOW") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
            }
        });
        transactional.start();
        List<String> committed = new ArrayList<>();
        for (var state : LocalTransactionState.values())
            for (int i = 0; i < queues.size(); i++) {
                transactional.sendMessageInTransaction(message(state + ":" + i), state);
                if (state != LocalTransactionState.ROLLBACK_MESSAGE) committed.add(state + ":" + i);
            }
        consume(0);
        awaitConsumed(committed);
    }

    void queries() throws Exception {
        for (var queue : queues) {
            String body = queue.getBrokerName() + ":" + queue.getQueueId();
            SendResult sent = producer.send(message(body), queue);
            await("by key", List.of(body), () -> admin.queryMessage(topic, body, 32, 0, Long.MAX_VALUE)
                    .getMessageList().stream().map(RocketMqVip::text).toList());
            expect("by offset id", body, text(admin.viewMessage(sent.getOffsetMsgId())));
        }
    }

    /** Sends one message to the first queue, two to the second, and so on. Returns their bodies. */
    List<String> fillQueues() throws Exception {
        List<String> sent = new ArrayList<>();
        for (int i = 0; i < queues.size(); i++)
            for (long offset = 0; offset <= i; offset++) {
                String body = i + ":" + offset;
                expect("the offset of " + body, offset, producer.send(message(body), queues.get(i)).getQueueOffset());
                sent.add(body);
            }
        return sent;
    }

    /** Starts a consumer that fails each message this many times. */
    void consume(int failures) throws Exception {
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            if (messages.get(0).getReconsumeTimes() < failures) return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            received.add(text(messages.get(0)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    void awaitConsumed(List<String> bodies) throws Exception {
        await("the messages", bodies.stream().sorted().toList(), () -> received.stream().sorted().toList());
        await("the lags", Collections.nCopies(queues.size(), 0L), () -> admin.examineConsumeStats(group, topic)
                .getOffsetTable().values().stream().map(queue -> queue.getBrokerOffset() - queue.getConsumerOffset()).toList());
    }

    Message message(String body) {
        return new Message(topic, "tag", body, body.getBytes());
    }

    static String text(Message message) {
        return new String(message.getBody());
    }

    static <C extends ClientConfig> C configured(C client) {
        expect("the VIP channel", true, client.isVipChannelEnabled());
        client.setNamesrvAddr(nameServer);
        client.setInstanceName(UUID.randomUUID().toString());
        return client;
    }

    static void expect(String what, Object expected, Object found) {
        if (!expected.equals(found)) throw new AssertionError(what + ": expected " + expected + ", found " + found);
    }

    static void await(String what, Object expected, Callable<Object> read) throws Exception {
        Object found = null;
        for (long end = System.currentTimeMillis() + WAIT_LIMIT_S * 1000L; System.currentTimeMillis() < end; Thread.sleep(200))
            try {
                if (expected.equals(found = read.call())) return;
            } catch (Exception error) {
                found = error;
            }
        expect(what, expected, found);
    }

    public static void main(String[] args) throws Exception {
        nameServer = args[0];
        Map<String, Scenario> scenarios = Map.of(
                "send_and_consume", RocketMqVip::sendAndConsume,
                "orderly", RocketMqVip::orderly,
                "retry", RocketMqVip::retry,
                "transactions", RocketMqVip::transactions,
                "queries", RocketMqVip::queries);
        List<Callable<Object>> jobs = new ArrayList<>();
        scenarios.forEach((name, scenario) -> {
            if (args.length == 1 || args[1].equals(name)) jobs.add(Executors.callable(() -> run(name, scenario)));
        });
        Executors.newCachedThreadPool().invokeAll(jobs);
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }

    static void run(String name, Scenario scenario) {
        try {
            scenario.run(new RocketMqVip());
            System.out.println("PASS " + name);
        } catch (Throwable error) {
            error.printStackTrace();
            System.out.println("FAIL " + name + "\n# " + error.toString().replace('\n', ' '));
        }
    }
}
