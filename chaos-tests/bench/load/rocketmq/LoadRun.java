import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/**
 * One run of a load tool of `cargo xtask bench`. A tool runs the load of each line "LOAD NAME=VALUE …" of its standard input, so that one
 * warm JVM serves all runs. A load prints "measuring" after a lead-in, and "RESULT NAME=VALUE …" at its end.
 */
abstract class LoadRun {
    static final int LEAD_IN_SECONDS = 1;
    /** How long a consumer waits for messages that are overdue. */
    static final long PATIENCE_MS = 20_000;
    private static final int MESSAGE_BYTES = 1_024;

    final Map<String, String> settings = new HashMap<>();
    final ExecutorService threads = Executors.newCachedThreadPool();
    /** Closed at the end of the run. */
    final List<AutoCloseable> clients = new ArrayList<>();
    String topic;
    int seconds;

    /** Runs a load and returns its figures. */
    abstract String measure(String load) throws Exception;

    abstract LoadSender sender() throws Exception;

    /** Runs the loads of the standard input, and exits. */
    static void serve(Supplier<LoadRun> runs) {
        int status = 0;
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line; (line = input.readLine()) != null; ) {
                runs.get().run(line.split(" "));
            }
        } catch (Exception error) {
            error.printStackTrace();
            status = 1;
        }
        Runtime.getRuntime().halt(status); // The clients' threads would keep the JVM alive.
    }

    private void run(String[] words) throws Exception {
        for (int index = 1; index < words.length; index++) {
            String[] pair = words[index].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        topic = settings.get("topic");
        seconds = number("seconds");
        System.out.println("RESULT " + measure(words[0]));
        // In the background, because a consumer waits for its long polls.
        clients.forEach(client -> threads.execute(() -> close(client)));
        threads.shutdown();
    }

    private static void close(AutoCloseable client) {
        try {
            client.close();
        } catch (Exception error) {
            // The cluster has been stopped in the meantime.
        }
    }

    int number(String name) {
        return Integer.parseInt(settings.getOrDefault(name, "0"));
    }

    static byte[] randomBody() {
        byte[] body = new byte[MESSAGE_BYTES];
        new Random(1).nextBytes(body);
        return body;
    }

    String send() throws Exception {
        LoadSender sender = sender();
        sender.run(LEAD_IN_SECONDS);
        System.out.println("measuring");
        return sender.run(seconds);
    }

    /** Sends the messages for a consumer and returns their count. */
    int fill(int fillSeconds) throws Exception {
        LoadSender sender = sender();
        sender.run(fillSeconds);
        return sender.acknowledged();
    }

    /** The measurement omits the last tenth of the backlog, where a consumer waits at empty partitions. */
    String measureConsumer(AtomicLong consumed, int backlog) throws InterruptedException {
        await(PATIENCE_MS, () -> consumed.get() > 0);
        await(LEAD_IN_SECONDS * 1000L, () -> consumed.get() > backlog / 10);
        System.out.println("measuring");
        long before = consumed.get(), startNs = System.nanoTime();
        await(seconds * 1000L, () -> consumed.get() > backlog - backlog / 10);
        long count = consumed.get() - before;
        return String.format(Locale.ROOT, "records=%d records_per_s=%.0f", count, count * 1e9 / (System.nanoTime() - startNs));
    }

    /** Returns when the condition holds or the time is up. */
    static void await(long limitMs, BooleanSupplier condition) throws InterruptedException {
        for (long endNs = System.nanoTime() + limitMs * 1_000_000; !condition.getAsBoolean() && System.nanoTime() < endNs; ) {
            Thread.sleep(10);
        }
    }
}
