import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.connect.mirror.MirrorMaker;

/**
 * Runs MirrorMaker 2 repeatedly in one JVM, so that it stays warm while the target is replaced: WarmMirrorMaker SOURCE TOPIC.
 *
 * <p>A line of the input with a target's addresses starts a MirrorMaker. The next line stops it, and "RESULT" is printed then.
 */
public final class WarmMirrorMaker {
    public static void main(String[] arguments) {
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            MirrorMaker mirrorMaker = new MirrorMaker(config(arguments[0], input.nextLine(), arguments[1]), List.of("target"));
            mirrorMaker.start();
            if (!input.hasNextLine()) {
                break;
            }
            input.nextLine();
            mirrorMaker.stop();
            mirrorMaker.awaitStop();
            System.out.println("RESULT");
        }
        Runtime.getRuntime().halt(0);
    }

    private static Map<String, String> config(String source, String target, String topic) {
        Map<String, String> config = new HashMap<>();
        config.put("clusters", "source, target");
        config.put("source.bootstrap.servers", source);
        config.put("target.bootstrap.servers", target);
        config.put("source->target.enabled", "true");
        config.put("source->target.topics", topic);
        config.put("target.plugin.discovery", "service_load");

        // The guarantees of a link.
        config.put("replication.policy.class", "org.apache.kafka.connect.mirror.IdentityReplicationPolicy");
        config.put("replication.factor", "3");
        config.put("source.consumer.isolation.level", "read_committed");
        config.put("target.producer.acks", "all");
        config.put("target.producer.enable.idempotence", "true");
        config.put("target.producer.compression.type", "lz4");

        // Tuned for throughput.
        config.put("tasks.max", Integer.toString(Runtime.getRuntime().availableProcessors()));
        config.put("source.consumer.max.poll.records", "5000");
        config.put("source.consumer.receive.buffer.bytes", "-1");
        config.put("target.producer.send.buffer.bytes", "-1");
        config.put("target.producer.batch.size", "524288");
        config.put("target.producer.linger.ms", "20");
        config.put("target.producer.max.request.size", "4194304");
        config.put("target.producer.max.in.flight.requests.per.connection", "5");

        // As little other work as possible.
        config.put("emit.heartbeats.enabled", "false");
        config.put("sync.topic.acls.enabled", "false");
        config.put("offset.lag.max", "1000000");
        config.put("offset-syncs.topic.location", "target");
        return config;
    }
}
