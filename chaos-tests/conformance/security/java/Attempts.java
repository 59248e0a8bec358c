import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;

/** Prints a port, and runs an attempt of clients.py for each connection to it. Exits when standard input closes. */
public class Attempts {
    record Attempt(String address, String mechanism, String user, String secret, String topic, String name, String ca) {}

    public static void main(String[] arguments) throws IOException {
        var listener = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
        System.out.println(listener.getLocalPort());
        System.setOut(System.err);
        new Thread(() -> serve(listener)).start();
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    static void serve(ServerSocket listener) {
        try (Socket connection = listener.accept()) {
            new Thread(() -> serve(listener)).start();
            String line = new BufferedReader(new InputStreamReader(connection.getInputStream())).readLine();
            connection.getOutputStream().write(outcome(line.split("\t")).getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static String outcome(String[] fields) {
        var attempt = new Attempt(fields[1], fields[2], fields[3], fields[4], fields[5], fields[6], fields[7]);
        try {
            return switch (fields[0]) {
                case "kafka" -> new KafkaAttempt(attempt).roundTrip();
                case "transaction" -> new KafkaAttempt(attempt).transaction();
                case "long_session" -> new KafkaAttempt(attempt).longSession();
                case "bulk" -> new KafkaAttempt(attempt).bulk();
                case "rocketmq" -> RocketMqAttempt.roundTrip(attempt);
                default -> "there is no action " + fields[0];
            };
        } catch (Exception error) {
            var text = new StringBuilder();
            for (Throwable cause = error; cause != null; cause = cause.getCause()) text.append(cause).append("; ");
            return text.toString();
        }
    }
}
