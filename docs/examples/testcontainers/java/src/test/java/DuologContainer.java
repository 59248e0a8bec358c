import com.github.dockerjava.api.command.InspectContainerResponse;
import java.io.IOException;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.wait.strategy.Wait;

/** A single open Duolog node on mapped ports. Copy this class into your tests. */
public class DuologContainer extends GenericContainer<DuologContainer> {
    public static final int KAFKA = 9092, ROCKETMQ = 8081, NAME_SERVER = 9876, HTTP = 8090;
    private static final int CLASSIC_BROKER = 9881;

    public DuologContainer(String image) {
        super(image);
        withExposedPorts(KAFKA, ROCKETMQ, NAME_SERVER, CLASSIC_BROKER, HTTP);
        // The node must advertise the mapped ports, which exist only after the container has started.
        withCreateContainerCmdModifier(command -> command.withEntrypoint("sh"));
        withCommand("-c", "until [ -e /tmp/ports ]; do sleep 0.05; done; exec env $(cat /tmp/ports) duolog start --dev");
        waitingFor(Wait.forHttp("/health").forPort(HTTP));
    }

    /** The HOST:PORT at which a test reaches a port of the node. */
    public String address(int port) {
        return getHost() + ":" + getMappedPort(port);
    }

    @Override
    protected void containerIsStarting(InspectContainerResponse info) {
        String variables = "DUOLOG_NODES_0_HOST=" + getHost()
                + " DUOLOG_NODES_0_KAFKA_PORT=" + getMappedPort(KAFKA)
                + " DUOLOG_NODES_0_ROCKETMQ_PORT=" + getMappedPort(ROCKETMQ)
                + " DUOLOG_NODES_0_HTTP_PORT=" + getMappedPort(HTTP)
                // Classic routes name a port at a fixed distance from this one.
                + " DUOLOG_NODES_0_REMOTING_PORT=" + (getMappedPort(CLASSIC_BROKER) - (CLASSIC_BROKER - NAME_SERVER));
        try {
            execInContainer("sh", "-c", "echo " + variables + " > /tmp/new && mv /tmp/new /tmp/ports");
        } catch (IOException | InterruptedException error) {
            throw new IllegalStateException("cannot pass the mapped ports to the node", error);
        }
    }
}
