import java.util.concurrent.Callable;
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
 * It prints "sent KIND" or "failed KIND REASON" for each send, until it is killed.
 */
public class Senders {
    static final byte[] BODY = {1};
    static final int PAUSE_MS = 50;

    public static void main(String[] args) throws Exception {
        var classic = new DefaultMQProducer("senders");
        classic.setNamesrvAddr(args[0]);
        classic.start();
        var provider = ClientServiceProvider.loadService();
        var configuration = ClientConfiguration.newBuilder().setEndpoints(args[1]).build();
        var grpc = provider.newProducerBuilder().setClientConfiguration(configuration).setTopics("fifo").build();

        var key = new AtomicInteger();
        repeat("keyed", () -> classic.send(new Message("normal", BODY), new SelectMessageQueueByHash(), key.incrementAndGet()));
        repeat("asynchronous", () -> {
            var result = new CompletableFuture<SendResult>();
            classic.send(new Message("normal", BODY), new SendCallback() {
                public void onSuccess(SendResult sent) {
                    result.complete(sent);
                }

                public void onException(Throwable error) {
                    result.completeExceptionally(error);
                }
            });
            return result.get();
        });
        repeat("fifo", () -> grpc.send(provider.newMessageBuilder().setTopic("fifo").setMessageGroup("key-" + key).setBody(BODY).build()));
    }

    static void repeat(String kind, Callable<?> send) {
        Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(() -> {
            try {
                if (send.call() instanceof SendResult result && result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.toString());
                }
                System.out.println("sent " + kind);
            } catch (Exception error) {
                System.out.println("failed " + kind + " " + error);
            }
        }, 0, PAUSE_MS, TimeUnit.MILLISECONDS);
    }
}
