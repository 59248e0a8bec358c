import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** An attempt with Kafka's Java client. Each action returns "ok" or a description of the failure. */
class KafkaAttempt {
    static final String SECURITY = "org.apache.kafka.common.security.";
    static final Duration POLL = Duration.ofMillis(200);
    static final int BULK_RECORDS = 100;

    final Map<String, Object> config = new HashMap<>();
    final Instant deadline = Instant.now().plusSeconds(60);
    final String topic;
    final String name;

    KafkaAttempt(Attempts.Attempt attempt) throws IOException {
        topic = attempt.topic();
        name = attempt.name();
        config.putAll(Map.of("bootstrap.servers", attempt.address(), "ssl.truststore.type", "PEM", "ssl.truststore.location", attempt.ca(),
            "security.protocol", "SASL_SSL", "sasl.mechanism", attempt.mechanism()));
        String login = " required username=\"" + attempt.user() + "\" password=\"" + attempt.secret() + "\";";
        config.putAll(switch (attempt.mechanism()) {
            case "certificate" -> Map.of("security.protocol", "SSL", "ssl.keystore.type", "PEM",
                "ssl.keystore.certificate.chain", Files.readString(Path.of(attempt.secret() + ".crt")),
                "ssl.keystore.key", Files.readString(Path.of(attempt.secret() + ".key")));
            case "OAUTHBEARER" -> Map.of("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url", Path.of(attempt.secret()).toUri().toString());
            case "PLAIN" -> Map.of("sasl.jaas.config", SECURITY + "plain.PlainLoginModule" + login);
            default -> Map.of("sasl.jaas.config", SECURITY + "scram.ScramLoginModule" + login);
        });
    }

    KafkaProducer<String, String> producer(Map<String, Object> more) {
        var all = new HashMap<>(config);
        all.putAll(more);
        return new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        var all = new HashMap<>(config);
        all.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false, "isolation.level", "read_committed"));
        all.putAll(more);
        return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
    }

    boolean hasTime() {
        return Instant.now().isBefore(deadline);
    }

    static double metric(Map<MetricName, ? extends Metric> metrics, String name) {
        return metrics.values().stream().filter(metric -> metric.metricName().name().equals(name))
            .mapToDouble(metric -> (Double) metric.metricValue()).max().orElseThrow();
    }

    String roundTrip() throws Exception {
        try (var producer = producer(Map.of())) {
            producer.send(new ProducerRecord<>(topic, name)).get();
        }
        return receive("classic");
    }

    String receive(String groupProtocol) {
        try (var consumer = consumer(Map.of("group.id", name, "group.protocol", groupProtocol))) {
            consumer.subscribe(List.of(topic));
            while (hasTime()) {
                for (var record : consumer.poll(POLL)) {
                    if (!record.value().equals(name)) continue;
                    consumer.commitSync();
                    return "ok";
                }
            }
            return "timed out";
        }
    }

    /** Writes the record and an offset in a transaction, and receives the record in a KIP-848 group. */
    String transaction() throws Exception {
        var partition = new TopicPartition(topic, 0);
        try (var producer = producer(Map.of("transactional.id", name)); var input = consumer(Map.of("group.id", name + "-input"))) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, name));
            producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(7)), input.groupMetadata());
            producer.commitTransaction();
            var committed = input.committed(Set.of(partition)).get(partition);
            if (committed == null || committed.offset() != 7) return "the committed offset is " + committed;
        }
        return receive("consumer");
    }

    /** Sends without retries until the connection has outlived two sessions. */
    String longSession() throws Exception {
        try (var producer = producer(Map.of("enable.idempotence", false, "retries", 0))) {
            producer.send(new ProducerRecord<>(topic, 0, null, name)).get();
            double closedAtStart = metric(producer.metrics(), "connection-close-total");
            while (metric(producer.metrics(), "successful-reauthentication-total") < 2) {
                if (!hasTime()) return "the client did not authenticate again";
                producer.send(new ProducerRecord<>(topic, 0, null, name)).get();
                Thread.sleep(POLL.toMillis());
            }
            producer.send(new ProducerRecord<>(topic, 0, null, name)).get();
            return metric(producer.metrics(), "connection-close-total") == closedAtStart ? "ok" : "a connection was closed";
        }
    }

    /** Writes and reads 1 MB, and stops at the first throttle time. */
    String bulk() throws Exception {
        try (var producer = producer(Map.of())) {
            for (int sent = 0; sent < BULK_RECORDS; sent++) {
                producer.send(new ProducerRecord<>(topic, 0, null, "x".repeat(10_000))).get();
                if (metric(producer.metrics(), "produce-throttle-time-max") > 0) return "the producer is throttled";
            }
        }
        try (var consumer = consumer(Map.of("max.partition.fetch.bytes", 30_000))) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            for (int received = 0; received < BULK_RECORDS; received += consumer.poll(POLL).count()) {
                if (metric(consumer.metrics(), "fetch-throttle-time-max") > 0) return "the consumer is throttled";
                if (!hasTime()) return "timed out";
            }
        }
        return "ok";
    }
}
