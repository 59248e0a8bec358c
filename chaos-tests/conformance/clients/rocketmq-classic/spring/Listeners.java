package duolog;

import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.springframework.stereotype.Component;

/** One consumer group per topic. */
public final class Listeners {
    private Listeners() {}

    private static void print(MessageExt message) {
        String body = new String(message.getBody(), StandardCharsets.UTF_8);
        System.out.println("received " + body + " " + message.getKeys() + " " + message.getTags() + " " + System.currentTimeMillis());
    }

    @Component
    @RocketMQMessageListener(topic = "spring-normal", consumerGroup = "spring-normal")
    public static class Normal implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            print(message);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring-orderly", consumerGroup = "spring-orderly", consumeMode = ConsumeMode.ORDERLY)
    public static class Orderly implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            print(message);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring-delay", consumerGroup = "spring-delay")
    public static class Delay implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            print(message);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring-transaction", consumerGroup = "spring-transaction")
    public static class Transaction implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            print(message);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "kafka", consumerGroup = "spring-kafka")
    public static class Kafka implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            print(message);
        }
    }
}
