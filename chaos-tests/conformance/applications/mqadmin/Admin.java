import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.common.message.*;

/** The calls with which the dashboard and mqadmin describe a consumer, and find a message: Admin TEST. */
public class Admin {
    static String consumeOne(Application test) throws Exception {
        String id = test.producer.send(new Message(test.topic, "order".getBytes())).getMsgId();
        test.consume(message -> true);
        test.next();
        Application.expect("the commit", true,
            () -> test.admin.examineConsumeStats(test.group).getOffsetTable().values().stream().anyMatch(queue -> queue.getConsumerOffset() == 1));
        return id;
    }

    static void describeConsumer(Application test) throws Exception {
        consumeOne(test);
        int queues = test.producer.fetchPublishMessageQueues(test.topic).size();
        Application.expect("the group's topics", true, () -> test.admin.queryTopicsByConsumer(test.group).getTopicList().contains(test.topic));
        Application.expect("the subscription", "*", () -> test.admin.querySubscription(test.group, test.topic).getSubString());
        Application.expect("the time spans", queues, () -> test.admin.queryConsumeTimeSpan(test.topic, test.group).size());
        Application.expect("the clients", 1, () -> test.admin.getConsumeStatus(test.topic, test.group, "").size());
    }

    static void track(Application test) throws Exception {
        String id = consumeOne(test);
        Application.expect("the track", "CONSUMED",
            () -> test.admin.messageTrackDetail(test.admin.viewMessage(test.topic, id)).get(0).getTrackType().name());
    }

    /** The producer's database is down for all checks. An operator finds the message by its key, and resumes the checks. */
    static void halfMessage(Application test) throws Exception {
        String parked = "TRANS_CHECK_MAX_TIME_TOPIC";
        test.consume(message -> true);
        test.producer.sendMessageInTransaction(new Message(test.topic, "paid", "order-7", "order".getBytes()), null);
        for (String topic : List.of("RMQ_SYS_TRANS_HALF_TOPIC", parked))
            Application.expect("the message in " + topic, "order", () -> new String(find(test, topic).getBody()));
        test.verdict = LocalTransactionState.COMMIT_MESSAGE;
        Application.expect("a delivery without a check", true, () -> test.received.poll(3, TimeUnit.SECONDS) == null);
        Application.expect("the resumption", true, () -> test.admin.resumeCheckHalfMessage(parked, find(test, parked).getMsgId()));
        Application.expect("the body", "order", () -> new String(test.next().getBody()));
    }

    static MessageExt find(Application test, String topic) throws Exception {
        return test.admin.queryMessage(topic, "order-7", 8, 0, Long.MAX_VALUE).getMessageList().get(0);
    }

    public static void main(String[] arguments) {
        Map<String, Application.Test> tests =
            Map.of("describe_consumer", Admin::describeConsumer, "track_behind_load_balancer", Admin::track, "half_message", Admin::halfMessage);
        Application.run(arguments[0], tests.get(arguments[0]));
    }
}
