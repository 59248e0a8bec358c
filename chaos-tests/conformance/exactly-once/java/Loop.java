import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client's consume-transform-produce loop: Loop GROUP_PROTOCOL, then the arguments of driver.py. */
public final class Loop {
    public static void main(String[] arguments) {
        String protocol = arguments[0], bootstrap = arguments[1], input = arguments[2], output = arguments[3];
        Map<String, Object> consumerConfig = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap, "group.id", arguments[4], "group.protocol", protocol, "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        if (protocol.equals("classic")) {
            consumerConfig.putAll(Map.of("session.timeout.ms", 6_000, "heartbeat.interval.ms", 1_000));
        }
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrap, "transactional.id", arguments[5]);
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer());
             var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            consumer.subscribe(List.of(input));
            while (!Orders.take("stop")) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                if (copy(records, consumer, producer, output)) {
                    System.out.println("committed");
                    continue;
                }
                producer.abortTransaction();
                for (var partition : records.partitions()) {
                    if (consumer.assignment().contains(partition)) {
                        consumer.seek(partition, records.records(partition).get(0).offset());
                    }
                }
                System.out.println("aborted");
            }
        } catch (ProducerFencedException fenced) {
            System.out.println("fenced");
        }
    }

    /** Returns whether the transaction is committed. If not, it must be aborted, which fails after a fatal error. */
    private static boolean copy(
        ConsumerRecords<String, String> records, KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer, String output
    ) {
        producer.beginTransaction();
        try {
            records.forEach(record -> producer.send(new ProducerRecord<>(output, record.key(), record.value().toUpperCase(Locale.ROOT))));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            producer.flush();
            Orders.stall();
            if (Orders.take("abort")) {
                return false;
            }
            producer.commitTransaction();
            return true;
        } catch (ProducerFencedException fenced) {
            throw fenced;
        } catch (KafkaException error) {
            error.printStackTrace();
            return false;
        }
    }
}
