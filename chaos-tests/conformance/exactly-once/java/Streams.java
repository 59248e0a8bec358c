import java.util.Locale;
import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Produced;

/**
 * A stateless Kafka Streams application with exactly_once_v2. It takes the arguments of driver.py.
 *
 * <p>Streams chooses a new transactional id in each process. So its predecessor is fenced by the transaction time-out of 10 s.
 */
public final class Streams {
    private static final class OrderedAbort extends RuntimeException {}

    private static volatile boolean hasStalled;

    public static void main(String[] arguments) {
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> copies =
            builder.stream(arguments[1], Consumed.with(Serdes.String(), Serdes.String())).mapValues(value -> value.toUpperCase(Locale.ROOT));
        copies.to(arguments[2], Produced.with(Serdes.String(), Serdes.String()));
        // This runs after the record was sent, so a transaction is open.
        copies.foreach((key, value) -> {
            hasStalled |= Orders.stall();
            if (Orders.take("abort")) {
                throw new OrderedAbort();
            }
        });
        Map<String, Object> config = Map.of(
            "bootstrap.servers", arguments[0], "application.id", arguments[3], "processing.guarantee", "exactly_once_v2",
            "state.dir", "state", "session.timeout.ms", 6_000, "heartbeat.interval.ms", 1_000);
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(config));
        streams.setUncaughtExceptionHandler(error -> {
            if (!(error.getCause() instanceof OrderedAbort)) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
            System.out.println("aborted");
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        // A fenced thread does not exit. It drops its tasks and joins the group again.
        streams.setStateListener((state, before) -> {
            if (hasStalled && state == KafkaStreams.State.REBALANCING) {
                System.out.println("fenced");
            }
        });
        streams.start();
    }
}
