import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The probe on Kafka's Java client. */
public final class KafkaProbe extends Probe {
    private static final Map<String, Object> TUNED = Map.of(
        "request.timeout.ms", 2000, "socket.connection.setup.timeout.ms", 1000, "socket.connection.setup.timeout.max.ms", 2000);

    public static void main(String[] arguments) throws Exception {
        new KafkaProbe().run(arguments);
    }

    @Override
    Callable<Boolean> producer(String addresses, String topic, boolean isTuned) {
        var producer = new KafkaProducer<>(config(addresses, isTuned), new ByteArraySerializer(), new ByteArraySerializer());
        return () -> producer.send(new ProducerRecord<>(topic, BODY)).get() != null;
    }

    @Override
    void startConsumer(String addresses, String topic, boolean isTuned, Runnable onSuccess) {
        var consumer = new KafkaConsumer<>(config(addresses, isTuned), new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(List.of(new TopicPartition(topic, 0)));
        repeat(() -> !consumer.poll(Duration.ofSeconds(1)).isEmpty(), 0, onSuccess, () -> {});
    }

    @Override
    void startMember(String addresses, String topic, String group, Runnable onSuccess) {
        Map<String, Object> config = Map.of("bootstrap.servers", addresses, "group.id", group);
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        repeat(() -> {
            if (consumer.poll(Duration.ofSeconds(1)).isEmpty()) {
                return false;
            }
            consumer.commitSync();
            return true;
        }, 0, onSuccess, () -> {});
    }

    private static Map<String, Object> config(String addresses, boolean isTuned) {
        Map<String, Object> config = new HashMap<>(isTuned ? TUNED : Map.of());
        config.put("bootstrap.servers", addresses);
        return config;
    }
}
