import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Pattern;
import org.apache.rocketmq.acl.common.AclUtils;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.*;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Scenarios with mqadmin 4.9 or 5: Mqadmin.java NAME_SERVER [TEST,...]. They check what it prints, because it also exits with 0 after
 * an error. All commands run in this JVM, in turn.
 *
 * <p>The working directory is mqadmin's home. If it has conf/tools.yml, every client signs with that key.
 */
public class Mqadmin {
    static final PrintStream OUT = System.out, LOG = System.err;
    static final boolean IS_VERSION_4 = MQVersion.getVersionDesc(MQVersion.CURRENT_VERSION).startsWith("V4");
    static final String TIME = "20\\d\\d-\\d\\d-\\d\\d \\d\\d:\\d\\d:\\d\\d\\S*";
    /** The address of each broker, by name. */
    static final SortedMap<String, String> BROKERS = new TreeMap<>();

    static String nameServer, cluster;
    static RPCHook signer;

    interface Step {
        void run() throws Exception;
    }

    interface Scenario {
        void run(Case c) throws Exception;
    }

    static class Skip extends RuntimeException {}

    /** A command's output, with single spaces between the columns. */
    record Output(String command, List<String> lines) {
        Output(String command, String text) {
            this(command, text.lines().map(line -> line.trim().replaceAll("\\s+", " ")).toList());
        }

        /** The lines that match as a whole. The pattern is a format of a regular expression. */
        List<String> matching(String pattern, Object... values) {
            return lines.stream().filter(Pattern.compile(pattern.formatted(values)).asMatchPredicate()).toList();
        }

        Output has(String pattern, Object... values) {
            check(!matching(pattern, values).isEmpty(), command + " lacks /" + pattern.formatted(values) + "/: " + lines);
            return this;
        }

        Output has(int count, String pattern, Object... values) {
            int found = matching(pattern, values).size();
            check(found == count, command + " has /" + pattern.formatted(values) + "/ " + found + " times, not " + count + ": " + lines);
            return this;
        }
    }

    static void check(boolean good, String what) {
        if (!good) throw new AssertionError(what);
    }

    static void eventually(Step step) throws Exception {
        for (long end = System.currentTimeMillis() + 60_000; ; Thread.sleep(500))
            try {
                step.run();
                return;
            } catch (AssertionError error) {
                if (System.currentTimeMillis() > end) throw error;
            }
    }

    /** Runs a command that may fail. The command is a format, whose words are the arguments. */
    static Output attempt(String format, Object... values) throws Exception {
        // The objects of the commands keep state, and each start adds new ones to this list.
        Field commands = MQAdminStartup.class.getDeclaredField(IS_VERSION_4 ? "subCommandList" : "SUB_COMMANDS");
        commands.setAccessible(true);
        ((List<?>) commands.get(null)).clear();
        String command = format.formatted(values);
        var bytes = new ByteArrayOutputStream();
        var capture = new PrintStream(bytes, true, StandardCharsets.UTF_8);
        System.setOut(capture);
        System.setErr(capture);
        try {
            MQAdminStartup.main((command + " -n " + nameServer).split(" "));
        } finally {
            System.setOut(LOG);
            System.setErr(LOG);
        }
        String text = bytes.toString(StandardCharsets.UTF_8);
        LOG.println("$ mqadmin " + command + "\n" + text);
        return new Output(command, text);
    }

    static Output mqadmin(String format, Object... values) throws Exception {
        return attempt(format, values).has(0, ".*\\.\\w*Exception\\b.*");
    }

    /** The contents of the file that a command writes to the directory "export". */
    static Output exported(String command, String file) throws Exception {
        mqadmin("%s -c %s -f export", command, cluster).has("export export/%s success", file);
        return new Output(command, Files.readString(Path.of("export", file)));
    }

    static Output duolog(String command) throws Exception {
        String line = command + " --bootstrap " + System.getenv("PROVISION_BOOTSTRAP");
        var builder = new ProcessBuilder(System.getenv("PROVISION_BINARY")).redirectErrorStream(true);
        builder.command().addAll(List.of(line.split(" ")));
        return new Output(command, new String(builder.start().getInputStream().readAllBytes(), StandardCharsets.UTF_8));
    }

    static Output http(String path) throws Exception {
        try (var body = URI.create(System.getenv("HTTP_API") + path).toURL().openStream()) {
            return new Output(path, new String(body.readAllBytes(), StandardCharsets.UTF_8));
        }
    }

    /** One scenario's group, and its topic with two queues per broker. */
    static class Case {
        final String topic, group;
        final int queueCount = 2 * BROKERS.size();
        final List<String> received = new CopyOnWriteArrayList<>();
        DefaultMQProducer producer;
        DefaultMQPushConsumer consumer;
        boolean traces;

        Case(String id) {
            topic = id + "-t";
            group = id + "-g";
        }

        void open() throws Exception {
            setQueues(2);
            mqadmin("updateSubGroup -c %s -g %s", cluster, group).has(BROKERS.size(), ".*create subscription group to \\S+ success.");
        }

        void setQueues(int count) throws Exception {
            mqadmin("updateTopic -c %s -t %s -r %d -w %3$d", cluster, topic, count).has(BROKERS.size(), "create topic to \\S+ success.");
            eventually(() -> {
                Output route = mqadmin("topicRoute -t %s -l", topic);
                BROKERS.forEach((name, address) -> route.has("%s %s \\{0=%s} %d %4$d 6", cluster, name, address, count));
            });
        }

        /** Sends to queue 1 of the last broker. The tag is "tag", and one of the keys is the body. */
        SendResult send(String body) throws Exception {
            return send(body, new MessageQueue(topic, BROKERS.lastKey(), 1));
        }

        SendResult send(String body, MessageQueue queue) throws Exception {
            if (producer == null) {
                producer = new DefaultMQProducer(group + "-p", signer, traces, null);
                producer.setNamesrvAddr(nameServer);
                producer.setInstanceName(group + "-p");
                producer.setSendMsgTimeout(10_000);
                producer.start();
            }
            var message = new Message(topic, "tag", "shared " + body, body.getBytes(StandardCharsets.UTF_8));
            message.putUserProperty("color", "red");
            return producer.send(message, queue);
        }

        /** Sends "old" and then "new" to each queue. Returns a time between the two. */
        long sendOldAndNew() throws Exception {
            sendToEachQueue("old");
            Thread.sleep(100);
            long between = System.currentTimeMillis();
            Thread.sleep(100);
            sendToEachQueue("new");
            return between;
        }

        void sendToEachQueue(String body) throws Exception {
            for (String broker : BROKERS.keySet())
                for (int id = 0; id < 2; id++) send(body, new MessageQueue(topic, broker, id));
        }

        void startConsumer() throws Exception {
            received.clear();
            consumer = new DefaultMQPushConsumer(group, signer, new AllocateMessageQueueAveragely(), traces, null);
            consumer.setNamesrvAddr(nameServer);
            consumer.setInstanceName(group);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            // RocketMQ rejects pulls until the heartbeat that follows a rebalance.
            consumer.setHeartbeatBrokerInterval(3000);
            consumer.subscribe(topic, "tag || other");
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(message -> received.add(new String(message.getBody(), StandardCharsets.UTF_8)));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
        }

        /** Starts the consumer, and waits until it has committed all messages. */
        void consume(int count) throws Exception {
            startConsumer();
            eventually(() -> check(received.size() == count, "received " + received));
            var queues = consumer.fetchSubscribeMessageQueues(topic);
            eventually(() -> {
                consumer.getDefaultMQPushConsumerImpl().persistConsumerOffset();
                progress().has(queues.size(), "%s \\S+ \\d (\\d+) \\1 .*", topic);
            });
        }

        void stopConsumer() throws Exception {
            consumer.shutdown();
            eventually(() -> attempt("consumerConnection -g %s", group).has(".*CODE: 206 .*"));
        }

        Output progress() throws Exception {
            return mqadmin("consumerProgress -g %s", group);
        }

        /** Checks the description of the message "wanted", which is the second of its queue. */
        Output showsWanted(Output output, SendResult sent) throws Exception {
            output.has("Topic: %s", topic).has("Tags: \\[tag]").has("Keys: \\[shared wanted]").has("Queue ID: 1").has("Queue Offset: 1");
            output.has("Born Timestamp: %s", TIME).has("Store Timestamp: %s", TIME).has("Born Host: 127.0.0.1:\\d+");
            output.has("Store Host: %s", BROKERS.get(BROKERS.lastKey()));
            output.has("Properties: .*color=red.*").has("Properties: .*UNIQ_KEY=%s.*", sent.getMsgId());
            Path body = Path.of(output.matching("Message Body Path: .*").get(0).split(": ")[1]);
            check(Files.readString(body).equals("wanted"), "another body is in " + body);
            Files.delete(body);
            return output;
        }

        SendResult sendWanted() throws Exception {
            send("before");
            SendResult wanted = send("wanted");
            send("after");
            return wanted;
        }

        void close() throws Exception {
            if (producer != null) producer.shutdown();
            if (consumer != null) consumer.shutdown();
            attempt("deleteSubGroup -c %s -g %s -r true", cluster, group);
            attempt("deleteTopic -c %s -t %s", cluster, topic);
        }
    }

    static Map<String, Scenario> scenarios() {
        Map<String, Scenario> all = new LinkedHashMap<>();
        all.put("cluster_list_and_broker_status", c -> {
            Output list = mqadmin("clusterList"), status = mqadmin("brokerStatus -c %s", cluster);
            for (var broker : BROKERS.entrySet()) {
                // The version, the rates in and out, and the disk's used share.
                list.has("%s %s 0 %s \\w\\S+ [\\d.]+\\(\\S+ [\\d.]+\\(.* [01]\\.\\d{4}( true)?", cluster, broker.getKey(), broker.getValue());
                status.has("%s putTps : [\\d.]+( [\\d.]+)*", broker.getValue());
                mqadmin("brokerStatus -b %s", broker.getValue()).has("brokerVersionDesc : \\S+");
                mqadmin("getBrokerConfig -b %s", broker.getValue()).has("brokerName = %s", broker.getKey());
            }
        });
        all.put("update_and_delete_topic", c -> {
            mqadmin("topicList").has(c.topic);
            mqadmin("topicList -c").has("%s %s", cluster, c.topic);
            c.setQueues(3);
            mqadmin("topicRoute -t %s", c.topic).has(BROKERS.size(), "\"writeQueueNums\": ?3,?");
            mqadmin("deleteTopic -c %s -t %s", cluster, c.topic).has("delete topic .* from NameServer success.");
            eventually(() -> mqadmin("topicList").has(0, c.topic));
            eventually(() -> attempt("topicRoute -t %s", c.topic).has(".*CODE: 17 .*"));
        });
        all.put("topic_status", c -> {
            c.sendWanted();
            eventually(() -> mqadmin("topicStatus -t %s", c.topic)
                    .has("%s 1 0 3 %s", BROKERS.lastKey(), TIME)
                    .has(c.queueCount - 1, "\\S+ [01] 0 0"));
        });
        all.put("send_and_consume_message", c -> {
            String broker = BROKERS.firstKey();
            mqadmin("sendMessage -t %s -p anywhere", c.topic).has("\\S+ [01] SEND_OK \\w+");
            Output sent = mqadmin("sendMessage -t %s -p chosen -k key -c tag -b %s -i 1", c.topic, broker).has("%s 1 SEND_OK \\w+", broker);
            String id = sent.matching(".* SEND_OK .*").get(0).split(" ")[3];
            eventually(() -> mqadmin("consumeMessage -t %s", c.topic).has(1, "MSGID: .* BODY: anywhere").has(2, "MSGID: .*"));
            mqadmin("consumeMessage -t %s -b %s -i 1 -o 0", c.topic, broker).has(1, "MSGID: %s (?=.*KEYS=key)(?=.*TAGS=tag).* BODY: chosen", id);
        });
        all.put("print_messages", c -> {
            long between = c.sendOldAndNew();
            mqadmin("sendMessage -t %s -p rare -c other", c.topic);
            eventually(() -> mqadmin("printMsg -t %s", c.topic).has(2 * c.queueCount + 1, "MSGID: .*"));
            mqadmin("printMsg -t %s -s other", c.topic).has(1, "MSGID: .*").has(".* BODY: rare");
            mqadmin("printMsg -t %s -b %d", c.topic, between).has(c.queueCount, ".* BODY: new").has(0, ".* BODY: old");
        });
        all.put("query_by_key", c -> {
            SendResult sent = c.sendWanted();
            c.sendToEachQueue("elsewhere");
            eventually(() -> mqadmin("queryMsgByKey -t %s -k shared", c.topic).has(3 + c.queueCount, "\\w+ [01] \\d.*"));
            mqadmin("queryMsgByKey -t %s -k wanted", c.topic).has(1, "\\w+ [01] \\d.*").has("%s 1 1( .*)?", sent.getMsgId());
            attempt("queryMsgByKey -t %s -k missing", c.topic).has(".*CODE: 208 .*");
        });
        all.put("query_by_id", c -> {
            SendResult sent = c.sendWanted();
            c.consume(3);
            Output found = mqadmin("queryMsgById -i %s%s", sent.getOffsetMsgId(), IS_VERSION_4 ? "" : " -t " + c.topic);
            c.showsWanted(found, sent).has("OffsetID: %s", sent.getOffsetMsgId()).has(".*=%s, trackType=CONSUMED,.*", c.group);
        });
        all.put("query_by_unique_key", c -> {
            SendResult sent = c.sendWanted();
            eventually(() -> c.showsWanted(mqadmin("queryMsgByUniqueKey -t %s -i %s", c.topic, sent.getMsgId()), sent));
        });
        all.put("query_by_offset", c -> {
            SendResult sent = c.sendWanted();
            eventually(() -> c.showsWanted(mqadmin("queryMsgByOffset -t %s -b %s -i 1 -o 1", c.topic, BROKERS.lastKey()), sent));
        });
        all.put("query_trace", c -> {
            c.traces = true;
            SendResult sent = c.sendWanted();
            c.consume(3);
            eventually(() -> mqadmin("queryMsgTraceById -i %s", sent.getMsgId())
                    .has(1, "Pub %s-p 127.0.0.1 %s \\d+ms success", c.group, TIME)
                    .has(1, "Sub %s 127.0.0.1 %s \\d+ms success", c.group, TIME));
        });
        all.put("consumer_connection", c -> {
            c.sendToEachQueue("m");
            c.consume(c.queueCount);
            String id = c.consumer.buildMQClientId();
            mqadmin("consumerConnection -g %s", c.group)
                    .has(1, "%s 127.0.0.1:\\d+ JAVA %s", id, MQVersion.getVersionDesc(MQVersion.CURRENT_VERSION))
                    .has("%s tag \\|\\| other", c.topic)
                    .has("ConsumeType: CONSUME_PASSIVELY")
                    .has("MessageModel: CLUSTERING")
                    .has("ConsumeFromWhere: CONSUME_FROM_FIRST_OFFSET");
            mqadmin("consumerStatus -g %s -i %s", c.group, id).has(c.queueCount, "%s \\S+ [01] 1", c.topic);
            eventually(() -> mqadmin("producerConnection -g %s-p -t %s", c.group, c.topic).has(".*%s .*JAVA.*", c.producer.buildMQClientId()));
            c.stopConsumer();
        });
        all.put("consumer_progress", c -> {
            c.sendToEachQueue("read");
            c.consume(c.queueCount);
            mqadmin("consumerProgress -g %s -s true", c.group).has(c.queueCount, "%s \\S+ [01] 1 1 %s 0 .*", c.topic, c.consumer.getClientIP());
            eventually(() -> mqadmin("consumerProgress").has("%s 1 V\\S+ PUSH CLUSTERING \\d+ 0", c.group));
            c.stopConsumer();
            c.sendWanted();
            eventually(() -> c.progress().has("%s %s 1 4 1 3 (\\d+ )?%s", c.topic, BROKERS.lastKey(), TIME).has(".*Diff Total: 3"));
            mqadmin("consumerProgress").has("%s 0 OFFLINE \\d+ 3", c.group);
            mqadmin("statsAll -t %s", c.topic).has("%s %s 3 .*", c.topic, c.group);
        });
        all.put("reset_offset_online", c -> {
            long between = c.sendOldAndNew();
            c.consume(2 * c.queueCount);
            c.received.clear();
            mqadmin("resetOffsetByTime -g %s -t %s -s %d", c.group, c.topic, between).has(c.queueCount, "\\S+ [01] 1");
            eventually(() -> check(c.received.equals(Collections.nCopies(c.queueCount, "new")), "received " + c.received));
        });
        all.put("reset_offset_offline", c -> {
            long between = c.sendOldAndNew();
            c.consume(2 * c.queueCount);
            c.stopConsumer();
            mqadmin("resetOffsetByTime -g %s -t %s -s %d", c.group, c.topic, between).has(c.queueCount, "\\S+ [01] 1");
            c.progress().has(".*Diff Total: %d", c.queueCount);
            c.consume(c.queueCount);
            check(!c.received.contains("old"), "received " + c.received);
            c.stopConsumer();
            c.sendToEachQueue("skipped");
            eventually(() -> mqadmin("resetOffsetByTime -g %s -t %s -s now", c.group, c.topic).has(c.queueCount, "\\S+ [01] 3"));
            c.progress().has(".*Diff Total: 0");
        });
        all.put("update_and_delete_sub_group", c -> {
            mqadmin("updateSubGroup -c %s -g %s -r 5", cluster, c.group);
            eventually(() -> mqadmin("getConsumerConfig -g %s", c.group).has(BROKERS.size(), "retryMaxTimes = 5"));
            c.send("m");
            c.consume(1);
            c.stopConsumer();
            mqadmin("deleteSubGroup -c %s -g %s -r true", cluster, c.group).has(BROKERS.size(), "delete subscription group .* success.");
            eventually(() -> mqadmin("getConsumerConfig -g %s", c.group).has(0, "retryMaxTimes.*"));
            eventually(() -> mqadmin("topicList").has(c.topic).has(0, "%%RETRY%%%s", c.group));
            // Without its offsets, the group starts again.
            mqadmin("updateSubGroup -c %s -g %s", cluster, c.group);
            c.consume(1);
        });
        all.put("one_queue", c -> {
            String broker = BROKERS.lastKey();
            long position = MessageDecoder.decodeMessageId(c.sendWanted().getOffsetMsgId()).getOffset();
            eventually(() -> mqadmin("queryCq -t %s -b %s -q 1 -i 1 -c 1", c.topic, BROKERS.get(broker))
                    .has("max: 3, min: 0").has(1, "idx: .*")
                    .has(".*physicOffset=%d, physicSize=\\d{3}, tagsCode=%d,.*", position, "tag".hashCode()));
            mqadmin("printMsgByQueue -t %s -a %s -i 1 -p true -d true", c.topic, broker).has(3, "MSGID: .*").has(".* BODY: wanted");
            mqadmin("allocateMQ -t %s -i 10.0.0.1", c.topic).has(".*10.0.0.1.*\"brokerName\":\"%s\",\"queueId\":1.*", broker);
            mqadmin("topicClusterList -t %s", c.topic).has(cluster);
        });
        all.put("send_latency", c -> {
            mqadmin("checkMsgSendRT -t %s -a 4", c.topic).has(4, "\\S+ [01] true \\d+");
            mqadmin("sendMsgStatus -b %s -c 1", BROKERS.lastKey()).has(".*SEND_OK.*brokerName=%s, queueId=0.*", BROKERS.lastKey());
        });
        all.put("consume_directly", c -> {
            SendResult sent = c.sendWanted();
            c.consume(3);
            mqadmin("queryMsgByUniqueKey -t %s -i %s -g %s -d %s", c.topic, sent.getMsgId(), c.group, c.consumer.buildMQClientId())
                    .has(".*consumeResult=CR_SUCCESS.*");
            check(Collections.frequency(c.received, "wanted") == 2, "received " + c.received);
        });
        all.put("backlog_of_a_broker", c -> {
            c.sendToEachQueue("read");
            c.consume(c.queueCount);
            c.stopConsumer();
            c.sendWanted();
            String broker = BROKERS.lastKey(), clone = c.group + "-clone";
            eventually(() -> mqadmin("brokerConsumeStats -b %s", BROKERS.get(broker))
                    .has(2, "%s %s .*", c.topic, c.group).has("%s %s %s 1 4 1 3 %s", c.topic, c.group, broker, TIME).has("Diff Total: [1-9]\\d*"));
            mqadmin("updateSubGroup -c %s -g %s", cluster, clone);
            mqadmin("cloneGroupOffset -s %s -d %s -t %s", c.group, clone, c.topic);
            mqadmin("skipAccumulatedMessage -g %s -t %s", c.group, c.topic);
            mqadmin("brokerConsumeStats -b %s", BROKERS.get(broker))
                    .has("%s %s %s 1 4 4 0 .*", c.topic, c.group, broker).has("%s %s %s 1 4 1 3 .*", c.topic, clone, broker);
            mqadmin("deleteSubGroup -c %s -g %s -r true", cluster, clone);
        });
        all.put("exports", c -> {
            exported("exportMetadata", "metadata.json").has("\"topicName\":\"%s\",?", c.topic).has("\"groupName\":\"%s\",?", c.group);
            exported("exportConfigs", "configs.json")
                    .has(BROKERS.size(), "\"brokerRole\":\"A?SYNC_MASTER\",?").has("\"flushDiskType\":\"A?SYNC_FLUSH\",?")
                    .has("\"fileReservedTime\":\"\\d+\",?").has("\"messageDelayLevel\":\"1s 5s .* 2h\",?");
            mqadmin("getNamesrvConfig").has("\\S+ = \\S+");
            // Version 4 needs a runtime figure that RocketMQ 5 has renamed.
            if (!IS_VERSION_4) exported("exportMetrics", "metrics.json").has(BROKERS.size(), "\"topicSize\":[1-9]\\d*,?");
        });
        all.put("lists_of_topics_and_groups", c -> {
            if (IS_VERSION_4) throw new Skip();
            Files.writeString(Path.of("topics.json"), "[{\"topicName\":\"%s\",\"readQueueNums\":3,\"writeQueueNums\":3}]".formatted(c.topic));
            Files.writeString(Path.of("groups.json"), "[{\"groupName\":\"%s\",\"retryMaxTimes\":7}]".formatted(c.group));
            mqadmin("updateTopicList -c %s -f topics.json", cluster);
            mqadmin("updateSubGroupList -c %s -f groups.json", cluster);
            eventually(() -> mqadmin("topicRoute -t %s -l", c.topic).has(BROKERS.size(), ".* 3 3 6"));
            mqadmin("updateTopicPerm -c %s -t %s -p 4", cluster, c.topic);
            eventually(() -> mqadmin("topicRoute -t %s -l", c.topic).has(BROKERS.size(), ".* 3 3 4"));
            mqadmin("getConsumerConfig -g %s", c.group).has(BROKERS.size(), "retryMaxTimes = 7");
        });
        all.put("users_and_acls", c -> {
            if (IS_VERSION_4) throw new Skip();
            String user = c.group + "-u", last = BROKERS.get(BROKERS.lastKey());
            mqadmin("createUser -c %s -u %s -p a-new-secret", cluster, user).has(BROKERS.size(), "create user to \\S+ success.");
            mqadmin("getUser -b %s -u %s", last, user).has("%s (\\S+ )?Normal enable", user);
            mqadmin("updateUser -c %s -u %s -s disable", cluster, user);
            mqadmin("listUser -b %s -f %s", last, user).has(1, ".*able").has("%s (\\S+ )?Normal disable", user);
            mqadmin("createAcl -c %s -s User:%s -r Topic:a*,Group:g -a Sub -i 10.0.0.1 -d Allow", cluster, user);
            mqadmin("updateAcl -c %s -s User:%s -r Topic:a* -a Pub,Get -i 10.0.0.2 -d Deny", cluster, user);
            mqadmin("getAcl -b %s -s User:%s", last, user).has(2, "User:.*")
                    .has("User:%s Custom Topic:a\\* \\[Pub, Get] \\[10.0.0.2] Deny", user).has(".* Group:g \\[Sub] \\[10.0.0.1] Allow");
            mqadmin("copyUser -f %s -t %1$s -u %s", last, user).has("copy user .* success.");
            mqadmin("copyAcl -f %s -t %1$s -s User:%s", last, user).has("copy acl .* success.");
            mqadmin("deleteAcl -c %s -s User:%s -r Group:g", cluster, user);
            mqadmin("listAcl -b %s", last).has(1, "User:%s .*", user).has("User:%s Custom Topic:a\\* .*", user);
            mqadmin("deleteUser -c %s -u %s", cluster, user).has(BROKERS.size(), "delete user to \\S+ success.");
            eventually(() -> mqadmin("getUser -b %s -u %s", last, user).has(0, "%s .*", user));
            eventually(() -> mqadmin("listAcl -b %s", last).has(0, "User:%s .*", user));
        });
        all.put("replicas", c -> {
            if (IS_VERSION_4) throw new Skip();
            c.sendToEachQueue("m");
            mqadmin("haStatus -c %s", cluster).has(BROKERS.size(), "#MasterCommitLogMaxOffset [1-9]\\d*");
            // The peer has neither slaves nor a controller.
            if (System.getenv("HTTP_API") == null) return;
            String controller = nameServer.split(";")[0];
            eventually(() -> mqadmin("haStatus -c %s", cluster).has(2 * BROKERS.size(), "\\S+:\\d+ [1-9]\\d* 0 \\S+ OK \\d+"));
            mqadmin("getControllerMetaData -a %s", controller).has(3, "#Peer: .*").has("#Peer: \\d:%s", controller);
            mqadmin("getControllerConfig -a %s", controller).has("\\S+ = \\S+");
            eventually(() -> mqadmin("getSyncStateSet -a %s -b %s", controller, BROKERS.lastKey())
                    .has(1, "#MasterAddr \\S+:\\d+").has(3, "InSyncReplica: .*'%s'.*alive=true}", BROKERS.lastKey()));
        });
        all.put("duolog_explains_what_does_not_apply", c -> {
            if (IS_VERSION_4 || System.getenv("HTTP_API") == null) throw new Skip();
            // The values are the cluster, and a broker's name and address.
            for (String command : List.of(
                    "updateBrokerConfig -b %3$s -k a -v b", "updateNamesrvConfig -k a -v b", "updateControllerConfig -a %3$s -k a -v b",
                    "updateOrderConf -t t -m get", "wipeWritePerm -b %2$s", "addWritePerm -b %2$s",
                    "cleanExpiredCQ -c %s", "cleanUnusedTopic -c %s", "deleteExpiredCommitLog -c %s",
                    "checkRocksdbCqWriteProgress -c %s", "rocksDBConfigToJson -c %s -t topics",
                    "addBroker -c %3$s -b file", "removeBroker -c %3$s -b %1$s:%2$s:0", "cleanBrokerMetadata -a %3$s -c %1$s -bn %2$s",
                    "resetMasterFlushOffset -b %3$s -o 0", "getBrokerEpoch -b %2$s", "electMaster -a %3$s -c %1$s -bn %2$s -b 1",
                    "getColdDataFlowCtrInfo -b %3$s", "updateColdDataFlowCtrGroupConfig -b %3$s -g g -v 1",
                    "removeColdDataFlowCtrGroupConfig -b %3$s -g g", "setCommitLogReadAheadMode -b %3$s -m 1",
                    "switchTimerEngine -b %3$s -e R", "exportPopRecord -b %3$s"))
                attempt(command, cluster, BROKERS.lastKey(), BROKERS.get(BROKERS.lastKey())).has(".*CODE: 3 .* does not apply to Duolog: .+; .+");
        });
        all.put("duolog_shows_the_consumer", c -> {
            if (System.getenv("HTTP_API") == null) throw new Skip();
            c.sendToEachQueue("m");
            c.consume(c.queueCount);
            String id = c.consumer.buildMQClientId();
            duolog("group list").has("%s remoting .*", c.group);
            duolog("group describe " + c.group)
                    .has("%s 127.0.0.1 remoting JAVA %s\\S* push clustering .*%s \\(tag \\|\\| other\\).*", id, IS_VERSION_4 ? "4.9" : "5", c.topic)
                    .has(c.queueCount, "%s \\d+ 1 1 0.*", c.topic);
            http("/groups").has(".*\"id\":\"%s\",\"protocol\":\"remoting\",[^}]*\"members\":1,.*", c.group);
            http("/groups/" + c.group).has(".*\"client_id\":\"%s\".*\"%s\":\"tag \\|\\| other\".*", id, c.topic);
            eventually(() -> duolog("cluster producers").has("%s 127.0.0.1 remoting JAVA \\S+ %s-p -", c.producer.buildMQClientId(), c.group));
            duolog("message resend " + c.topic + " --partition 0 --offset 0 --group " + c.group).has("client %s has consumed the message", id);
            check(c.received.size() == c.queueCount + 1, "received " + c.received);
            c.stopConsumer();
            duolog("group describe " + c.group).has(0, "%s .*", id).has(c.queueCount, "%s \\d+ 1 1 0.*", c.topic);
        });
        return all;
    }

    public static void main(String[] args) {
        int status = 0;
        try {
            run(args);
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            status = 1;
        }
        Runtime.getRuntime().halt(status); // The clients' threads would keep the JVM alive.
    }

    static void run(String[] args) throws Exception {
        nameServer = args[0];
        System.setProperty("rocketmq.home.dir", ".");
        // Version 4 runs no command without this file.
        Files.writeString(Files.createDirectories(Path.of("conf")).resolve("logback_tools.xml"), "<configuration/>");
        signer = Files.exists(Path.of("conf/tools.yml")) ? AclUtils.getAclRPCHook("conf/tools.yml") : null;
        String master = "\\S+ \\S+ 0 \\S+:\\d+ .*";
        for (String line : mqadmin("clusterList").has(master).matching(master)) {
            String[] columns = line.split(" ");
            cluster = columns[0];
            BROKERS.put(columns[1], columns[3]);
        }
        for (var scenario : scenarios().entrySet()) {
            if (args.length > 1 && !List.of(args[1].split(",")).contains(scenario.getKey())) continue;
            var c = new Case("mq" + System.currentTimeMillis() % 100_000_000);
            try {
                c.open();
                scenario.getValue().run(c);
                OUT.println("PASS " + scenario.getKey());
            } catch (Skip skip) {
                OUT.println("SKIP " + scenario.getKey());
            } catch (Exception | AssertionError error) {
                OUT.println("FAIL " + scenario.getKey() + "\n# " + error.toString().replace('\n', ' '));
            }
            c.close();
        }
    }
}
