import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.util.Arrays;
import java.util.Base64;
import java.util.Scanner;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs Kafka's tools in one JVM, because its start takes longer than most commands.
 * An input line has a class and its arguments, separated by tabs. An output line has the exit code and the tool's output in Base64.
 */
public class Tools {
    static Integer exitCode;

    public static void main(String[] unused) throws Exception {
        PrintStream results = System.out;
        // Scala keeps the first stream that it sees, so all commands share one.
        var output = new ByteArrayOutputStream();
        System.setOut(new PrintStream(output, true));
        Exit.setExitProcedure((code, message) -> {
            exitCode = exitCode == null ? code : exitCode;
            throw new Error("exit");
        });
        for (var input = new Scanner(System.in); input.hasNextLine(); output.reset()) {
            results.println(run(input.nextLine().split("\t")) + " " + Base64.getEncoder().encodeToString(output.toByteArray()));
        }
        System.exit(0);
    }

    static int run(String[] words) throws ReflectiveOperationException {
        exitCode = null;
        try {
            Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) Arrays.copyOfRange(words, 1, words.length));
        } catch (InvocationTargetException error) {
            if (exitCode == null) {
                error.getCause().printStackTrace();
                return 1;
            }
        }
        return exitCode == null ? 0 : exitCode;
    }
}
