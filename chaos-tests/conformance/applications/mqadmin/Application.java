import java.util.HashMap;
import java.util.Objects;
import java.util.concurrent.*;
import java.util.function.Predicate;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** The topic, the group and the clients of one test. */
class Application {
    static final int REQUEST_LIMIT_MS = 20_000, WAIT_LIMIT_S = 90;

    final String topic, group;
    final DefaultMQAdminExt admin = new DefaultMQAdminExt(REQUEST_LIMIT_MS);
    final TransactionMQProducer producer;
    final BlockingQueue<MessageExt> received = new LinkedBlockingQueue<>();
    /** The producer's response to a check. A message with the tag "commit" is committed at once. */
    volatile LocalTransactionState verdict = LocalTransactionState.UNKNOW;

    interface Test {
        void run(Application application) throws Exception;
    }

    Application(String name) throws Exception {
        topic = name;
        group = name + "-group";
        admin.start();
        producer = new TransactionMQProducer(name + "-producer");
        producer.setMqClientApiTimeout(REQUEST_LIMIT_MS);
        producer.setSendMsgTimeout(REQUEST_LIMIT_MS);
        producer.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return "commit".equals(message.getTags()) ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
            }

            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return verdict;
            }
        });
        producer.start();
        expect("the topic", true, () -> {
            producer.createTopic("TBW102", topic, 1, null);
            return !producer.fetchPublishMessageQueues(topic).isEmpty();
        });
    }

    /** Starts a consumer that puts each delivery into `received`. */
    void consume(Predicate<MessageExt> succeeds) throws Exception {
        var consumer = new DefaultMQPushConsumer(group);
        consumer.subscribe(topic, "*");
        consumer.setMaxReconsumeTimes(1);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            var copy = new MessageExt();
            MessageAccessor.setProperties(copy, new HashMap<>(messages.get(0).getProperties()));
            copy.setBody(messages.get(0).getBody());
            copy.setReconsumeTimes(messages.get(0).getReconsumeTimes());
            received.add(copy);
            context.setDelayLevelWhenNextConsume(1);
            return succeeds.test(messages.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
    }

    MessageExt next() throws Exception {
        return Objects.requireNonNull(received.poll(WAIT_LIMIT_S, TimeUnit.SECONDS), "nothing was delivered");
    }

    /** Repeats a request until it returns the expected value. */
    static void expect(String what, Object expected, Callable<Object> request) throws Exception {
        for (int second = 0; ; second++, Thread.sleep(1_000)) {
            Object seen;
            try {
                seen = request.call();
            } catch (Exception error) {
                seen = error;
            }
            if (expected.equals(seen)) return;
            if (second == WAIT_LIMIT_S) throw new AssertionError(what + ": expected " + expected + ", seen " + seen);
        }
    }

    static void run(String name, Test test) {
        try {
            test.run(new Application(name));
        } catch (Throwable error) {
            error.printStackTrace();
            System.out.println("WRONG " + error);
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }
}
