import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;

/** The program around the sample of docs/reference/lite-topics.md. It exits when the consumer has the message. */
public class LiteSample {
    public static void main(String[] arguments) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var configuration = ClientConfiguration.newBuilder().setEndpoints("127.0.0.1:8081").enableSsl(false)
            .setRequestTimeout(Duration.ofSeconds(30)).build();
        var producer = provider.newProducerBuilder().setClientConfiguration(configuration).build();
        var body = "hello".getBytes();
        var received = new CompletableFuture<ByteBuffer>();
        MessageListener listener = message -> {
            received.complete(message.getBody());
            return ConsumeResult.SUCCESS;
        };
        // The sample follows.
        System.exit(received.get().equals(ByteBuffer.wrap(body)) ? 0 : 1);
    }
}
