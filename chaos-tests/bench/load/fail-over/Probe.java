import java.util.concurrent.Callable;

/** What the Java probes share. install.py describes their arguments and output. */
abstract class Probe {
    static final byte[] BODY = "probe".getBytes();

    /** Returns a call that sends one message, and tells whether it was acknowledged. */
    abstract Callable<Boolean> producer(String addresses, String topic, boolean isTuned) throws Exception;

    abstract void startConsumer(String addresses, String topic, boolean isTuned, Runnable onSuccess) throws Exception;

    void startMember(String addresses, String topic, String group, Runnable onSuccess) {
        throw new IllegalArgumentException("only Kafka's clients have the role member");
    }

    final void run(String[] arguments) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        long pauseMs = Long.parseLong(arguments[3]);
        for (int position = 4; position < arguments.length; position++) {
            int index = position - 4;
            Runnable onSuccess = () -> System.out.println(index);
            boolean isTuned = arguments[position].endsWith("_tuned");
            if (arguments[position].startsWith("producer")) {
                Callable<Boolean> send = producer(arguments[0], arguments[1], isTuned);
                // The producers connect in sequence, so that a load balancer gives them different nodes.
                succeeds(send);
                repeat(send, pauseMs, onSuccess, () -> System.out.println(index + " failed"));
            } else if (arguments[position].startsWith("member=")) {
                startMember(arguments[0], arguments[2], arguments[position].split("=")[1], onSuccess);
            } else {
                startConsumer(arguments[0], arguments[2], isTuned, onSuccess);
            }
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0); // The clients' threads would keep the JVM alive.
    }

    static void repeat(Callable<Boolean> attempt, long pauseMs, Runnable onSuccess, Runnable onFailure) {
        new Thread(() -> {
            try {
                for (; ; Thread.sleep(pauseMs)) {
                    (succeeds(attempt) ? onSuccess : onFailure).run();
                }
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }).start();
    }

    private static boolean succeeds(Callable<Boolean> attempt) {
        try {
            return attempt.call();
        } catch (Exception error) {
            return false;
        }
    }
}
