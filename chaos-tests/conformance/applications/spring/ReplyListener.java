import java.util.concurrent.*;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.autoconfigure.RocketMQAutoConfiguration;
import org.apache.rocketmq.spring.core.RocketMQReplyListener;
import org.springframework.boot.SpringApplication;

/** A reply listener runs once for a message whose sender wants no reply. Without the property CLUSTER, the starter fails after each call. */
public class ReplyListener {
    static final String TOPIC = "replies";
    static final BlockingQueue<String> CALLS = new LinkedBlockingQueue<>();

    @RocketMQMessageListener(topic = TOPIC, consumerGroup = "billing", delayLevelWhenNextConsume = 1)
    public static class Billing implements RocketMQReplyListener<String, String> {
        public String onMessage(String order) {
            CALLS.add(order);
            return "charged";
        }
    }

    static void run() throws Exception {
        var producer = new DefaultMQProducer(TOPIC + "-producer");
        producer.setMqClientApiTimeout(20_000);
        producer.setSendMsgTimeout(20_000);
        producer.start();
        producer.createTopic("TBW102", TOPIC, 1, null);
        producer.send(new Message(TOPIC, "order".getBytes()));
        new SpringApplication(RocketMQAutoConfiguration.class, Billing.class).run("--rocketmq.name-server=" + producer.getNamesrvAddr());
        if (CALLS.poll(90, TimeUnit.SECONDS) == null) throw new AssertionError("the listener was not called");
        // The consumer finds its retry topic at the next rebalance.
        if (CALLS.poll(30, TimeUnit.SECONDS) != null) throw new AssertionError("the listener was called again");
    }

    public static void main(String[] arguments) {
        try {
            run();
        } catch (Throwable error) {
            error.printStackTrace();
            System.out.println("WRONG " + error);
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }
}
