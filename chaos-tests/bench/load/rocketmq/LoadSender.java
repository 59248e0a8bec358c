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
    /** More than the client can send. */
    private static final int PER_SECOND_MAX = 200_000;

    private final int inFlight;
    private final int perSecond;
    private final IntFunction<CompletableFuture<?>> send;
    private int acknowledged;

    /** {@code perSecond} 0 means as fast as possible. {@code send} is given the message's sequence number. */
    LoadSender(int inFlight, int perSecond, IntFunction<CompletableFuture<?>> send) {
        this.inFlight = inFlight;
        this.perSecond = perSecond;
        this.send = send;
    }

    /** Sends for {@code seconds}, waits for the acknowledgements, and returns the figures. */
    String run(int seconds) throws InterruptedException {
        return run(seconds, seconds * (perSecond == 0 ? PER_SECOND_MAX : perSecond));
    }

    /** The same, but it ends after {@code count} messages at the latest. */
    String run(int seconds, int count) throws InterruptedException {
        Samples latencies = new Samples(count);
        Semaphore permits = new Semaphore(inFlight);
        Map<String, Integer> errors = new ConcurrentHashMap<>();
        long startNs = System.nanoTime();
        AtomicLong lastAckNs = new AtomicLong(startNs), longestGapNs = new AtomicLong();
        for (int sequence = 0; sequence < count && (perSecond > 0 || System.nanoTime() - startNs < seconds * 1e9); sequence++) {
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
        // An outage may last until the end.
        longestGapNs.accumulateAndGet(System.nanoTime() - lastAckNs.get(), Math::max);
        errors.entrySet().stream().limit(4).forEach(error -> System.err.println(error.getValue() + " sends failed: " + error.getKey()));
        acknowledged += latencies.count();
        return String.format(Locale.ROOT, "records=%d failed=%d records_per_s=%.0f %s no_ack_ms=%.0f", latencies.count(),
            errors.values().stream().mapToInt(Integer::intValue).sum(), latencies.count() * 1e9 / (System.nanoTime() - startNs),
            latencies.figures(""), longestGapNs.get() / 1e6);
    }

    /** The messages that were acknowledged in all runs. */
    int acknowledged() {
        return acknowledged;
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

        String figures(String prefix) {
            long[] sorted = Arrays.stream(valuesNs, 0, count()).sorted().toArray();
            if (sorted.length == 0) {
                throw new IllegalStateException("no message has arrived");
            }
            return String.format(Locale.ROOT, "%1$sp50_ms=%2$.2f %1$sp99_ms=%3$.2f %1$smax_ms=%4$.2f", prefix,
                quantileMs(sorted, 0.5), quantileMs(sorted, 0.99), quantileMs(sorted, 1));
        }

        private static double quantileMs(long[] sorted, double quantile) {
            return sorted[(int) Math.ceil(quantile * sorted.length) - 1] / 1e6;
        }
    }
}
