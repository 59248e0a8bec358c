import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * An attempt with RocketMQ's classic Java client, version 4.9 or 5. It takes the arguments of clients.py, which also sets the system
 * properties for TLS. The push consumer fails the message, and must get it again from the retry topic.
 */
public class ClassicAttempt {
    public static void main(String[] arguments) {
        // Version 4 logs to the standard output.
        var outcome = System.out;
        System.setOut(System.err);
        var signer = arguments[1].equals("signature") ? new AclClientRPCHook(new SessionCredentials(arguments[2], arguments[3])) : null;
        System.setProperty("rocketmq.namesrv.addr", arguments[0]);
        try {
            attempt(signer, arguments[4], arguments[5]);
            outcome.println("ok");
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) outcome.print(cause + "; ");
        }
        outcome.flush();
        Runtime.getRuntime().halt(0);
    }

    static void attempt(RPCHook signer, String topic, String name) throws Exception {
        var producer = new DefaultMQProducer(name, signer);
        producer.setSendMsgTimeout(10_000);
        producer.start();
        var sent = producer.send(new Message(topic, name.getBytes()));

        // A push consumer only logs a rejection.
        var puller = new DefaultMQPullConsumer(name, signer);
        puller.start();
        puller.pull(sent.getMessageQueue(), "*", sent.getQueueOffset(), 1);
        puller.shutdown();

        var retried = new CompletableFuture<Void>();
        var consumer = new DefaultMQPushConsumer(name, signer, new AllocateMessageQueueAveragely());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            if (!Arrays.equals(messages.get(0).getBody(), name.getBytes())) return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            if (messages.get(0).getProperty("RETRY_TOPIC") == null) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            retried.complete(null);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        retried.get(60, TimeUnit.SECONDS);
    }
}
