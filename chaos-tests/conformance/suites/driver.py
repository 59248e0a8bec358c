"""The parts that are one program each. The program prints its own results."""
import os
import subprocess

from harness import KAFKA_SH, ROCKETMQ_SH, ROOT, brokers, install, options
from harness.brokers import KAFKA, KAFKA_SASL, address, listener
from harness.results import run_suite

SUITES = ROOT / "suites"


def start_for_kafka_clients():
    """Returns the bootstrap servers without a login, and a SASL address. Authorization is on, and allows ANONYMOUS everything.

    The users are admin (PLAIN) and scram (SCRAM), with the passwords USER-secret.
    """
    if not options.peer:
        duolog = brokers.Duolog(
            tables=lambda node: listener("open", "kafka", address(4, node), authentication="none"), auth_authentication_enabled="true",
            auth_authorization_enabled="true", auth_public_metrics="true", auth_init_user="admin", auth_init_user_password="admin-secret")
        os.environ.update(DUOLOG_CLIENT_USERNAME="admin", DUOLOG_CLIENT_PASSWORD="admin-secret", DUOLOG_CLIENT_ALLOW_CLEARTEXT_PASSWORD="true")
        duolog.run("user", "create", "scram", "--new-password", "scram-secret")
        duolog.run("acl", "create", "--user", "ANONYMOUS", "--operation", "all", "--cluster", "--topic", "*", "--group", "*", "--transactional-id", "*")
        return ",".join(address(4, node) for node in range(options.nodes)), duolog.nodes[0]["kafka"]
    listeners = f"PLAINTEXT://{address(KAFKA)},SASL_PLAINTEXT://{address(KAFKA_SASL)}"
    sasl, module = "listener.name.sasl_plaintext", "org.apache.kafka.common.security"
    kafka = brokers.kafka(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
        f"listeners={listeners},CONTROLLER://{address(KAFKA + 1)}", f"advertised.listeners={listeners}",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        f'{sasl}.plain.sasl.jaas.config={module}.plain.PlainLoginModule required user_admin="admin-secret";',
        *(f"{sasl}.scram-sha-{bits}.sasl.jaas.config={module}.scram.ScramLoginModule required;" for bits in (256, 512)))
    for bits in () if options.kafka else (256, 512):
        subprocess.check_output([KAFKA_SH, "tool", "kafka.admin.ConfigCommand", "--bootstrap-server", kafka.bootstrap, "--alter", "--entity-type",
                                 "users", "--entity-name", "scram", "--add-config", f"SCRAM-SHA-{bits}=[password=scram-secret]"])
    return kafka.bootstrap, address(KAFKA_SASL)


def run_grpc(*command):
    run_suite(*command, brokers.for_rocketmq_clients().nodes[0]["rocketmq"])


def run_classic(client, program, header_format="JSON"):
    """Duolog has three nodes, so that requests cross nodes."""
    java = install.peer(ROCKETMQ_SH, client, f"-Drocketmq.serialize.type={header_format}")
    run_suite(*java, SUITES / program, brokers.for_rocketmq_clients(3).name_servers)


match options.part:
    case "kafka-python":
        bootstrap, _ = start_for_kafka_clients()
        run_suite(*install.python("suites/kafka_python.py"), install.python_source("kafka-python"), bootstrap.split(",")[0])
    case "kafkajs":
        bootstrap, sasl_address = start_for_kafka_clients()
        run_suite(*install.node("suites/kafkajs.js"), bootstrap, sasl_address)
    case "kafka-tools":
        install.peer(KAFKA_SH)
        bootstrap, _ = start_for_kafka_clients()
        run_suite(SUITES / "kafka-tools.sh", bootstrap)
    case "rocketmq-java":
        run_grpc(*install.peer(ROCKETMQ_SH, "grpc"), "-XX:TieredStopAtLevel=1", SUITES / "RocketMqGrpc.java")
    case "rocketmq-lite":
        java, broker = install.java("clients,classic", "suites/RocketMqLite.java", heap_mib=512), brokers.for_rocketmq_clients(3)
        run_suite(*java, "RocketMqLite", *install.peer(ROCKETMQ_SH), broker.name_servers, broker.nodes[0]["rocketmq"], broker.bootstrap)
    case "rocketmq-python":
        run_grpc(*install.python("suites/rocketmq_python.py"))
    case "rocketmq-classic":
        run_classic("classic", "RocketMqClassic.java")
    case "rocketmq-classic-4":
        run_classic("classic-4", "RocketMqClassic.java")
    case "rocketmq-classic-binary":
        # The request code of version 5's pop does not fit into a binary header.
        run_classic("classic-4", "RocketMqClassic.java", "ROCKETMQ")
    case "rocketmq-classic-vip":
        # The client's Netty predates Java's modules.
        opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.nio", "sun.nio.ch")]
        run_suite(*install.java("vip", "suites/RocketMqVip.java"), *opens, "RocketMqVip", brokers.for_rocketmq_clients(3).name_servers)
    case "rocketmq-cpp":
        python = install.python_environment("python-cpp", "suites/requirements-cpp.txt") / "bin/python"
        run_suite("env", f"HOME={options.directory}", python, SUITES / "rocketmq_cpp.py", brokers.for_rocketmq_clients(3).name_servers)
    case "mqadmin":
        run_classic("classic", "Mqadmin.java")
    case "mqadmin-4":
        run_classic("classic-4", "Mqadmin.java")
    case "rocketmq-monitoring":
        run_classic("classic", "Monitoring.java")
    case "rocketmq-migration":
        # Migration.java runs its commands through Mqadmin.java.
        java = install.java("clients,mqadmin", "suites/M[iq]*.java", heap_mib=512)
        # With the defaults, both brokers would fail sends on a busy machine.
        old = brokers.rocketmq("brokerFastFailureEnable=false", "osPageCacheBusyTimeOutMills=30000", "timerFlushIntervalMs=30000", masters=2)
        new = brokers.Duolog(3, raft_election_timeout_min_ms=2000, raft_election_timeout_max_ms=3000)
        run_suite(*java, "-Drocketmq.home.dir=.", "Migration", ROOT.parents[1] / "docs/operations/migration-rocketmq.md",
                  old.name_servers, old.nodes[0]["rocketmq"], new.name_servers, new.nodes[0]["rocketmq"])
    case "exchange":
        java = install.java("clients,classic", "suites/Exchange.java", heap_mib=512)
        broker = brokers.for_rocketmq_clients(3)
        run_suite(*java, "Exchange", broker.name_servers, broker.nodes[0]["rocketmq"], broker.bootstrap)
