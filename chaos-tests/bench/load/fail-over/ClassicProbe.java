import java.util.concurrent.Callable;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/** The probe on RocketMQ's classic Java client. Each client has its own connections, and each consumer its own group. */
public final class ClassicProbe extends Probe {
    public static void main(String[] arguments) throws Exception {
        new ClassicProbe().run(arguments);
    }

    @Override
    Callable<Boolean> producer(String addresses, String topic, boolean isTuned) throws MQClientException {
        DefaultMQProducer producer = new DefaultMQProducer("probe");
        producer.setNamesrvAddr(addresses);
        if (isTuned) {
            producer.setSendMsgMaxTimeoutPerRequest(1000);
        }
        producer.start();
        return () -> producer.send(new Message(topic, BODY)).getSendStatus() == SendStatus.SEND_OK;
    }

    @Override
    @SuppressWarnings("deprecation")
    void startConsumer(String addresses, String topic, boolean isTuned, Runnable onSuccess) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("probe-" + System.nanoTime());
        consumer.setNamesrvAddr(addresses);
        if (isTuned) {
            consumer.getDefaultMQPushConsumerImpl().setPullTimeDelayMillsWhenException(200);
        }
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            onSuccess.run();
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }
}
