import java.util.*;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.streams.core.RocketMQStream;
import org.apache.rocketmq.streams.core.rstream.StreamBuilder;
import org.apache.rocketmq.streams.core.util.Pair;

/** A keyed job of RocketMQ Streams counts its input. The library creates its shuffle topic as a static topic. */
public class StreamsJob {
    static final String TOPIC = "words";

    static void run() throws Exception {
        var producer = new DefaultMQProducer(TOPIC + "-producer");
        producer.setMqClientApiTimeout(20_000);
        producer.setSendMsgTimeout(20_000);
        producer.start();
        producer.createTopic("TBW102", TOPIC, 1, null);
        var counts = new CopyOnWriteArrayList<Object>();
        var builder = new StreamBuilder("count");
        builder.source(TOPIC, body -> new Pair<Void, String>(null, new String(body))).keyBy(word -> word).count().toRStream().foreach(counts::add);
        var properties = new Properties();
        properties.put("rocketmq.namesrv.addr", producer.getNamesrvAddr());
        new Thread(new RocketMQStream(builder.build(), properties)::start).start();
        for (int second = 0; second < 120 && counts.size() < 3; second++, Thread.sleep(1_000)) producer.send(new Message(TOPIC, "word".getBytes()));
        if (!counts.stream().limit(3).toList().equals(List.of(1, 2, 3))) throw new AssertionError("the counts are " + counts);
    }

    public static void main(String[] arguments) {
        try {
            run();
        } catch (Throwable error) {
            error.printStackTrace();
            System.out.println("WRONG " + error);
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }
}
