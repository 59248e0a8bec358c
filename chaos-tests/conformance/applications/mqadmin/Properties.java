import java.util.*;
import java.util.function.Function;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.common.message.*;

/** The properties of each kind of delivered message. The expected ones are those of RocketMQ 5.5.0. */
public class Properties {
    /** The properties whose values are compared. The others hold times, ids or offsets. */
    static final Set<String> FIXED = Set.of("DELAY", "REAL_TOPIC", "RETRY_TOPIC", "TRAN_MSG", "PGROUP", "MSG_REGION", "color");
    /** The client sets the first, and the second depends on timing. The others are the differences in docs/reference/rocketmq-remoting.md. */
    static final Set<String> IGNORED = Set.of("CONSUME_START_TIME", "TRANSACTION_CHECK_TIMES", "TRACE_ON", "WAIT", "TIMER_ENQUEUE_MS",
        "TIMER_DEQUEUE_MS", "DLQ_ORIGIN_OFFSET", "DLQ_ORIGIN_PARTITION");
    static final Map<String, String> EXPECTED = Map.of(
        "batch", "KEYS MAX_OFFSET MIN_OFFSET TAGS UNIQ_KEY color=red",
        "checked", "CLUSTER KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion PGROUP=properties-producer TAGS TRAN_MSG=true UNIQ_KEY __transactionId__ color=red",
        "commit", "CLUSTER KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion PGROUP=properties-producer TAGS TRAN_MSG=true UNIQ_KEY __transactionId__ color=red",
        "dead", "CLUSTER KEYS MSG_REGION=DefaultRegion ORIGIN_MESSAGE_ID RETRY_TOPIC=properties TAGS UNIQ_KEY color=red",
        "failing", "CLUSTER KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion TAGS UNIQ_KEY color=red",
        "level", "CLUSTER DELAY=1 KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion REAL_QID REAL_TOPIC=properties TAGS UNIQ_KEY color=red",
        "normal", "CLUSTER KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion TAGS UNIQ_KEY color=red",
        "retry", "CLUSTER DELAY=1 KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion ORIGIN_MESSAGE_ID REAL_QID REAL_TOPIC=%RETRY%properties-group RETRY_TOPIC=properties TAGS UNIQ_KEY color=red",
        "timer", "CLUSTER KEYS MAX_OFFSET MIN_OFFSET MSG_REGION=DefaultRegion REAL_QID REAL_TOPIC=properties TAGS TIMER_DELAY_SEC TIMER_OUT_MS UNIQ_KEY color=red");
    static final Map<String, String> SEEN = new TreeMap<>();

    static void note(String kind, MessageExt message) {
        var names = new TreeSet<String>();
        message.getProperties().keySet().removeAll(IGNORED);
        // RocketMQ forgets these two in a batch, and Duolog does not.
        if (kind.equals("batch")) message.getProperties().keySet().removeAll(Set.of("CLUSTER", "MSG_REGION"));
        // RocketMQ leaves these of the last retry in a dead letter.
        if (kind.equals("dead")) message.getProperties().keySet().removeAll(Set.of("DELAY", "REAL_TOPIC", "REAL_QID"));
        message.getProperties().forEach((name, value) -> names.add(FIXED.contains(name) ? name + "=" + value : name));
        SEEN.put(kind, String.join(" ", names));
    }

    static void run(Application test) throws Exception {
        Function<String, Message> message = kind -> {
            var made = new Message(test.topic, kind, "key", kind.getBytes());
            made.putUserProperty("color", "red");
            return made;
        };
        test.verdict = LocalTransactionState.COMMIT_MESSAGE;
        test.producer.send(message.apply("normal"));
        test.producer.send(List.of(message.apply("batch")));
        var level = message.apply("level");
        level.setDelayTimeLevel(1);
        test.producer.send(level);
        var timer = message.apply("timer");
        timer.setDelayTimeSec(2);
        test.producer.send(timer);
        test.producer.sendMessageInTransaction(message.apply("commit"), null);
        test.producer.sendMessageInTransaction(message.apply("checked"), null);
        test.producer.send(message.apply("failing"));
        test.consume(delivered -> !"failing".equals(delivered.getTags()));
        while (SEEN.size() < 8) {
            var delivered = test.next();
            note(delivered.getReconsumeTimes() > 0 ? "retry" : delivered.getTags(), delivered);
        }
        Application.expect("the dead letter", true, () -> {
            note("dead", test.admin.queryMessage("%DLQ%" + test.group, "key", 8, 0, Long.MAX_VALUE).getMessageList().get(0));
            return true;
        });
        var wrong = new TreeMap<>(SEEN);
        wrong.entrySet().removeAll(EXPECTED.entrySet());
        wrong.forEach((kind, seen) -> System.out.println("WRONG " + kind + ": expected " + EXPECTED.get(kind) + ", seen " + seen));
        if (!wrong.isEmpty()) throw new AssertionError("the properties of " + wrong.keySet());
    }

    public static void main(String[] arguments) {
        Application.run(arguments[0], Properties::run);
    }
}
