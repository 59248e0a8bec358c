import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Creates or changes topics and groups on every master, all in one JVM. The argument is the name server. Standard input has lines
 * "topic NAME TYPE QUEUES" and "group NAME [fifo] [ATTRIBUTE=VALUE ...]".
 */
public final class Setup {
    public static void main(String[] arguments) {
        int status = 0;
        try {
            run(arguments[0]);
        } catch (Exception error) {
            error.printStackTrace();
            status = 1;
        }
        Runtime.getRuntime().halt(status); // The client's threads would keep the JVM alive.
    }

    private static void run(String nameServer) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt(30_000);
        admin.setNamesrvAddr(nameServer);
        admin.setMqClientApiTimeout(30_000);
        admin.start();
        var brokers = admin.examineBrokerClusterInfo().getBrokerAddrTable().values();
        for (String line : new BufferedReader(new InputStreamReader(System.in)).lines().toList()) {
            for (var broker : brokers) {
                apply(admin, broker.getBrokerAddrs().get(0L), line.split(" "));
            }
        }
    }

    private static void apply(DefaultMQAdminExt admin, String master, String[] words) throws Exception {
        switch (words[0]) {
            case "topic" -> {
                int queues = Integer.parseInt(words[3]);
                TopicConfig topic = new TopicConfig(words[1], queues, queues);
                topic.getAttributes().put("+message.type", words[2]);
                admin.createAndUpdateTopicConfig(master, topic);
            }
            case "group" -> {
                SubscriptionGroupConfig group = new SubscriptionGroupConfig();
                group.setGroupName(words[1]);
                group.setConsumeMessageOrderly(words.length > 2 && words[2].equals("fifo"));
                for (String word : words) {
                    String[] attribute = word.split("=", 2);
                    if (attribute.length == 2) {
                        group.getAttributes().put("+" + attribute[0], attribute[1]);
                    }
                }
                admin.createAndUpdateSubscriptionGroupConfig(master, group);
            }
            default -> throw new IllegalArgumentException("expected topic or group, found " + words[0]);
        }
    }
}
