import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;

/**
 * Senders NAME_SERVERS GRPC_ENDPOINTS: producers with default settings, whose sends cannot move to another broker.
 * It prints "sent BODY" or "failed KIND REASON" for each send, until it is killed. A body is "KIND KEY NUMBER".
 */
public class Senders {
    static final int KEYS = 24;
    static final int PAUSE_MS = 50;

    interface Send {
        Object call(int key, byte[] body) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        var classic = new DefaultMQProducer("senders");
        classic.setNamesrvAddr(args[0]);
        classic.start();
        var provider = ClientServiceProvider.loadService();
        var configuration = ClientConfiguration.newBuilder().setEndpoints(args[1]).build();
        var grpc = provider.newProducerBuilder().setClientConfiguration(configuration).setTopics("fifo").build();

        repeat("keyed", (key, body) -> classic.send(new Message("normal", body), new SelectMessageQueueByHash(), key));
        repeat("asynchronous", (key, body) -> {
            var result = new CompletableFuture<SendResult>();
            classic.send(new Message("normal", body), new SendCallback() {
                public void onSuccess(SendResult sent) {
                    result.complete(sent);
                }

                public void onException(Throwable error) {
                    result.completeExceptionally(error);
                }
            });
            return result.get();
        });
        repeat("fifo", (key, body) -> grpc.send(provider.newMessageBuilder().setTopic("fifo").setMessageGroup("key-" + key).setBody(body).build()));
    }

    static void repeat(String kind, Send send) {
        var number = new AtomicInteger();
        Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(() -> {
            int key = number.incrementAndGet() % KEYS;
            var body = kind + " " + key + " " + number;
            try {
                if (send.call(key, body.getBytes()) instanceof SendResult result && result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.toString());
                }
                System.out.println("sent " + body);
            } catch (Exception error) {
                System.out.println("failed " + kind + " " + error);
            }
        }, 0, PAUSE_MS, TimeUnit.MILLISECONDS);
    }
}
