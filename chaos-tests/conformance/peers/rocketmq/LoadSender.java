import java.util.Arrays;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.IntFunction;

/** Sends with a limit on the messages in flight, as fast as possible or at a fixed rate, and measures the acknowledgements. */
final class LoadSender {
    private final int inFlight;
    private final int perSecond;
    private final IntFunction<CompletableFuture<?>> send;

    /** {@code perSecond} 0 means as fast as possible. {@code send} is given the message's sequence number. */
    LoadSender(int inFlight, int perSecond, IntFunction<CompletableFuture<?>> send) {
        this.inFlight = inFlight;
        this.perSecond = perSecond;
        this.send = send;
    }

    /** Sends {@code count} messages, for at most {@code seconds} unless that is 0, and prints the figures behind the label. */
    void run(String label, int count, int seconds) throws InterruptedException {
        Samples latencies = new Samples(count);
        Semaphore permits = new Semaphore(inFlight);
        Map<String, Integer> errors = new ConcurrentHashMap<>();
        long startNs = System.nanoTime();
        AtomicLong lastAckNs = new AtomicLong(startNs), longestGapNs = new AtomicLong();
        for (int sequence = 0; sequence < count && (seconds == 0 || System.nanoTime() - startNs < seconds * 1e9); sequence++) {
            long dueNs = perSecond == 0 ? startNs : startNs + (long) (sequence * 1e9 / perSecond);
            while (System.nanoTime() < dueNs) {
                LockSupport.parkNanos(dueNs - System.nanoTime());
            }
            permits.acquire();
            // At a fixed rate the latency counts from when the send was due, so that a stall is not hidden.
            long sentNs = perSecond == 0 ? System.nanoTime() : dueNs;
            send.apply(sequence).whenComplete((receipt, error) -> {
                long nowNs = System.nanoTime();
                if (error == null) {
                    latencies.add(nowNs - sentNs);
                    longestGapNs.accumulateAndGet(nowNs - lastAckNs.getAndSet(nowNs), Math::max);
                } else {
                    errors.merge(kindOf(error), 1, Integer::sum);
                }
                permits.release();
            });
        }
        permits.tryAcquire(inFlight, 30, TimeUnit.SECONDS);
        System.out.printf(Locale.ROOT, "%s ok=%d errors=%d msg_s=%.0f %s longest_no_ack_ms=%.0f%n", label, latencies.count(),
            errors.values().stream().mapToInt(Integer::intValue).sum(), latencies.count() * 1e9 / (System.nanoTime() - startNs),
            latencies.figures(), longestGapNs.get() / 1e6);
        errors.entrySet().stream().limit(4).forEach(error -> System.out.println("  error x" + error.getValue() + ": " + error.getKey()));
    }

    /** The start of the innermost message, without ids. */
    private static String kindOf(Throwable error) {
        if (error.getCause() != null) {
            return kindOf(error.getCause());
        }
        String message = String.valueOf(error.getMessage()).replaceAll("[0-9A-Fa-f-]{12,}", "#");
        return message.substring(0, Math.min(message.length(), 160));
    }

    /** Durations. All are kept, so the percentiles are exact. */
    static final class Samples {
        private final long[] valuesNs;
        private final AtomicInteger added = new AtomicInteger();

        Samples(int capacity) {
            valuesNs = new long[capacity];
        }

        void add(long valueNs) {
            int index = added.getAndIncrement();
            if (index < valuesNs.length) {
                valuesNs[index] = valueNs;
            }
        }

        int count() {
            return Math.min(added.get(), valuesNs.length);
        }

        String figures() {
            long[] sorted = Arrays.stream(valuesNs, 0, count()).sorted().toArray();
            if (sorted.length == 0) {
                return "no_samples=1";
            }
            return String.format(Locale.ROOT, "mean_ms=%.2f p50_ms=%.2f p99_ms=%.2f p99.9_ms=%.2f max_ms=%.2f",
                Arrays.stream(sorted).average().orElseThrow() / 1e6, quantileMs(sorted, 0.5), quantileMs(sorted, 0.99),
                quantileMs(sorted, 0.999), quantileMs(sorted, 1));
        }

        private static double quantileMs(long[] sorted, double quantile) {
            return sorted[(int) Math.ceil(quantile * sorted.length) - 1] / 1e6;
        }
    }
}
