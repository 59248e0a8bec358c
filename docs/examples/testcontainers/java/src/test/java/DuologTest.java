import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.testcontainers.junit.jupiter.Container;
import org.testcontainers.junit.jupiter.Testcontainers;

@Testcontainers
class DuologTest {
    private static final String TOPIC = "orders";
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    @Container
    static final DuologContainer duolog = new DuologContainer(System.getenv().getOrDefault("DUOLOG_IMAGE", "duolog:local"));

    @Test
    @Timeout(300)
    void aKafkaGroupReadsWhatEachProtocolSent() throws Exception {
        sendWithKafka("order 1");
        sendWithRocketmq("order 2");
        sendWithClassicRocketmq("order 3");

        Map<String, Object> config = Map.of(
                "bootstrap.servers", duolog.address(DuologContainer.KAFKA), "group.id", "billing", "auto.offset.reset", "earliest");
        var values = new ArrayList<String>();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            while (values.size() < 3) {
                consumer.poll(TIMEOUT).forEach(record -> values.add(record.value()));
            }
        }
        assertEquals(List.of("order 1", "order 2", "order 3"), values.stream().sorted().toList());
    }

    private void sendWithKafka(String value) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", duolog.address(DuologContainer.KAFKA));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(TOPIC, value)).get();
        }
    }

    private void sendWithRocketmq(String value) throws Exception {
        var provider = ClientServiceProvider.loadService();
        var config = ClientConfiguration.newBuilder()
                .setEndpoints(duolog.address(DuologContainer.ROCKETMQ)).setRequestTimeout(TIMEOUT).build();
        try (var producer = provider.newProducerBuilder().setClientConfiguration(config).setTopics(TOPIC).build()) {
            producer.send(provider.newMessageBuilder().setTopic(TOPIC).setBody(value.getBytes()).build());
        }
    }

    private void sendWithClassicRocketmq(String value) throws Exception {
        var producer = new DefaultMQProducer("shop");
        producer.setNamesrvAddr(duolog.address(DuologContainer.NAME_SERVER));
        producer.start();
        try {
            producer.send(new Message(TOPIC, value.getBytes()), TIMEOUT.toMillis());
        } finally {
            producer.shutdown();
        }
    }
}
