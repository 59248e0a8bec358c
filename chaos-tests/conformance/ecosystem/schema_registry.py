"""Apicurio Registry keeps its schemas in a topic. They evolve while each node is killed in turn, and a new registry restores them."""
import json

from harness import ROOT, install
from tool import JAVA_OPTIONS, PORT, http

API = "/apis/ccompat/v7"
URL = f"http://127.0.0.1:{PORT}{API}"
TOPICS = ("avro", "protobuf")
# Each order has one more field than the one before, and so a new version of the schema.
ORDERS = [{f"item{field}": f"tea-{count}" for field in range(count)} for count in range(1, 6)]
INCOMPATIBLE_ORDER = {"item0": 7}


def download(directory):
    artifact = (ROOT / "ecosystem/apicurio.txt").read_text().strip()
    install.run("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={directory}")
    install.run("tar", "-xzf", *directory.glob("*.tar.gz"), "-C", directory)


def start_registry(test, role):
    jar = install.cached("apicurio", "ecosystem/apicurio.txt", download) / "quarkus-run.jar"
    registry = test.start(role, "env", "APICURIO_STORAGE_KIND=kafkasql", f"APICURIO_KAFKASQL_BOOTSTRAP_SERVERS={test.duolog.bootstrap}",
                          "QUARKUS_HTTP_HOST=127.0.0.1", f"QUARKUS_HTTP_PORT={PORT}", "QUARKUS_MANAGEMENT_HOST=127.0.0.1",
                          f"QUARKUS_MANAGEMENT_PORT={PORT + 1}", "java", *JAVA_OPTIONS, "-jar", jar)
    test.wait_until(f"the readiness of {role}", lambda: http("/health/ready", port=PORT + 1))
    return registry


def run_client(test, action, order, *arguments):
    python = install.python_environment("python-serializers", "ecosystem/requirements.txt") / "bin/python"
    client = test.start(f"{action}-{len(test.processes)}", python, ROOT / "ecosystem/serializers.py", test.duolog.bootstrap,
                        URL, action, json.dumps(order), *arguments, may_exit=True)
    test.await_success(client)
    return client


def write(test, order, outcome="written"):
    seen = dict(run_client(test, "write", order).lines())
    assert seen == dict.fromkeys(TOPICS, outcome), f"{order}: expected {outcome}, seen {seen}"


def versions(topic):
    path = f"{API}/subjects/{topic}-value/versions"
    return [http(f"{path}/{version}").json() for version in http(path).json()]


def run(test):
    for topic in TOPICS:
        test.cluster.create(topic, 1)
    registry = start_registry(test, "registry")
    http(f"{API}/config", "PUT", json={"compatibility": "BACKWARD"})
    write(test, ORDERS[0])
    for node, order in enumerate(ORDERS[1:-1]):
        with test.duolog.without_node(node):
            write(test, order)
    before = list(map(versions, TOPICS))

    registry.kill()
    with test.duolog.without_node(test.cluster.admin.list_topics().topics["kafkasql-journal"].partitions[0].leader):
        start_registry(test, "successor")
        assert (after := list(map(versions, TOPICS))) == before, f"the schemas were {before}, and are {after}"
        write(test, INCOMPATIBLE_ORDER, "409")
        write(test, ORDERS[-1])

    reader = run_client(test, "read", ORDERS[-1], len(TOPICS) * len(ORDERS))
    for topic in TOPICS:
        expected = [(version["id"], order) for version, order in zip(versions(topic), ORDERS, strict=True)]
        seen = [(int(schema_id), json.loads(fields)) for schema_id, fields in reader.events(topic)]
        assert seen == expected, f"{topic}: expected {expected}, seen {seen}"
