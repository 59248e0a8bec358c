package duolog;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** A Spring Boot application that sends and consumes with the starter's defaults. Its options and output are in ../README.md. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) {
        SpringApplication.run(Application.class, arguments);
    }

    /** The number at the end of a body. */
    static int numberOf(String body) {
        return Integer.parseInt(body.substring(body.lastIndexOf('-') + 1));
    }
}
