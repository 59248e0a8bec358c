package duolog;

import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.springframework.messaging.Message;

/** Commits the even numbers and rolls back the odd ones. Two of every four are left to the transaction check. */
@RocketMQTransactionListener
public class Transactions implements RocketMQLocalTransactionListener {
    @Override
    public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object argument) {
        int number = Application.numberOf(bodyOf(message));
        return number % 4 < 2 ? outcome(number) : RocketMQLocalTransactionState.UNKNOWN;
    }

    @Override
    public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
        String body = bodyOf(message);
        System.out.println("checked " + body);
        return outcome(Application.numberOf(body));
    }

    private static RocketMQLocalTransactionState outcome(int number) {
        return number % 2 == 0 ? RocketMQLocalTransactionState.COMMIT : RocketMQLocalTransactionState.ROLLBACK;
    }

    private static String bodyOf(Message<?> message) {
        return new String((byte[]) message.getPayload(), StandardCharsets.UTF_8);
    }
}
