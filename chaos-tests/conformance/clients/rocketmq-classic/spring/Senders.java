package duolog;

import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQHeaders;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.CommandLineRunner;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessagingException;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;

/** One thread per message type. Each sends synchronously, and retries a message until it is acknowledged. */
@Component
public class Senders implements CommandLineRunner {
    private static final int DELAY_SECONDS = 5;
    private static final int DELAY_LEVEL_OF_5_SECONDS = 2;
    private static final long RETRY_PAUSE_NS = 50_000_000;

    private final RocketMQTemplate template;
    private final int count;
    private final int rate;

    public Senders(RocketMQTemplate template, @Value("${count}") int count, @Value("${rate}") int rate) {
        this.template = template;
        this.count = count;
        this.rate = rate;
    }

    @Override
    public void run(String... arguments) {
        System.out.println("ready");
        for (String type : List.of("normal", "orderly", "delay", "transaction")) {
            Thread sender = new Thread(() -> sendAll(type), type);
            sender.setDaemon(true);
            sender.start();
        }
    }

    private void sendAll(String type) {
        long startNs = System.nanoTime();
        for (int number = 0; number < count; number++) {
            LockSupport.parkNanos(startNs + number * 1_000_000_000L / rate - System.nanoTime());
            String body = type + "-" + number, key = "key-" + number % 16, tag = "tag-" + number % 3;
            long firstAttemptMs = System.currentTimeMillis();
            while (!isAcknowledged(type, body, key, tag)) {
                LockSupport.parkNanos(RETRY_PAUSE_NS);
            }
            System.out.println("sent " + body + " " + key + " " + tag + " " + System.currentTimeMillis() + " " + firstAttemptMs);
        }
    }

    private boolean isAcknowledged(String type, String body, String key, String tag) {
        String destination = "spring-" + type + ":" + tag;
        Message<String> message = MessageBuilder.withPayload(body).setHeader(RocketMQHeaders.KEYS, key).build();
        try {
            SendResult result = switch (type) {
                case "orderly" -> template.syncSendOrderly(destination, message, key);
                case "transaction" -> template.sendMessageInTransaction(destination, message, null);
                case "delay" -> Application.numberOf(body) % 2 == 0
                    ? template.syncSendDelayTimeSeconds(destination, message, DELAY_SECONDS)
                    : template.syncSend(destination, message, template.getProducer().getSendMsgTimeout(), DELAY_LEVEL_OF_5_SECONDS);
                default -> template.syncSend(destination, message);
            };
            if (result.getSendStatus() == SendStatus.SEND_OK) {
                return true;
            }
            System.err.println(body + ": " + result.getSendStatus());
        } catch (MessagingException error) {
            System.err.println(body + ": " + error.getMostSpecificCause());
        }
        System.out.println("failed " + body);
        return false;
    }
}
