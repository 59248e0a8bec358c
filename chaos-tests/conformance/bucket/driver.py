"""The part bucket: tiered storage, backups and restores with real clients. Each test continues where the previous one ended."""
import gzip
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import ProxyHandler, build_opener
from zlib import crc32

import stores
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness import brokers, install, options
from harness.kafka_client import KafkaClient
from harness.results import record, recording_failure
from harness.scenario import Scenario

ORDERS, DEFERRED, PARTITIONS, LIMIT_S = "orders", "deferred", 3, 90
# A round writes this many records to each partition, which is twice the local retention.
ROUND, VALUE_BYTES = 32, 16 << 10
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": str(ROUND * VALUE_BYTES // 2)}
# The cache is smaller than the topic. On a busy machine the default lease expires.
SETTINGS = {"broker_retention_check_interval_ms": 500, "log_cleaner_interval_ms": 1000, "bucket_collect_interval_ms": 2000,
            "bucket_cache_bytes": 2 << 20, "raft_election_timeout_min_ms": 2000, "raft_election_timeout_max_ms": 3000}
# The timestamps count up from here. They are ahead of those of transaction markers.
FIRST_TIME = int(time.time() + 1800) * 1000
GROUP_OFFSETS, DELAY_S, WRONG_SECRET = [3, 5, 7], 15, "wrong-secret-of-the-store"

java = install.java("clients,classic", "bucket/Clients.java")
store = stores.S3() if os.environ.get("BUCKET_URL", "").startswith("s3://") else stores.Directory()
scenario = Scenario("clients", LIMIT_S)


def bucket_table(url=store.url, **changes):
    return f'[bucket]\nurl = "{url}"\n[bucket.options]\n' + "".join(f'{key} = "{value}"\n' for key, value in (store.options | changes).items())


def duolog(*arguments, fails=False):
    """Returns the result of a command, or its error message. Both go to the log."""
    done = subprocess.run([options.binary, *arguments, "--output", "json"], capture_output=True, text=True, timeout=LIMIT_S)
    print(*arguments, done.stdout, done.stderr, file=sys.stderr, flush=True)
    assert (done.returncode != 0) == fails, done
    return done.stderr if fails else json.loads(done.stdout)


def start_error(name, table):
    Path(f"{name}.toml").write_text(table)
    return duolog("dev", "--nodes", "1", "--base-port", str(options.port_base), "--data-dir", name, "--config", f"{name}.toml", fails=True)


def fingerprints(records):
    return [(each.partition(), each.key(), crc32(each.value()), each.headers(), each.timestamp()[1]) for each in records]


def by_partition(prints):
    return sorted(prints, key=lambda each: each[0])


class Cluster(brokers.Duolog):
    def __init__(self, name, node_count, *flags):
        Path(name).mkdir()
        super().__init__(node_count, lambda _: bucket_table(), Path(name), flags, **SETTINGS)
        self.client = KafkaClient(scenario, self.bootstrap)

    def command(self, *arguments, **expected):
        return duolog(*arguments, "--bootstrap", self.bootstrap, **expected)

    def get(self, path):
        with build_opener(ProxyHandler({})).open(f"{self.nodes[0]['url']}/api/v1/{path}", timeout=LIMIT_S) as response:
            return json.load(response)

    def start_java(self, *steps):
        addresses = self.bootstrap, self.name_servers, self.nodes[0]["rocketmq"]
        return scenario.start(f"java-{len(scenario.processes)}", *java, "Clients", *addresses, *steps, may_exit=True)

    def local_starts(self):
        return [partition["local_start_offset"] for partition in self.get(f"topics/{ORDERS}")["partitions"]]

    def await_local_retention(self):
        end = self.client.offsets(ORDERS, OffsetSpec.latest())[0]
        scenario.wait_until("local retention", lambda: self.local_starts() == [end - ROUND // 2] * PARTITIONS)

    def pending(self):
        """Returns the keys of the delayed messages, and the states of the half messages."""
        delayed = [key for message in self.get("delayed-messages")["messages"] for key in message["keys"]]
        return delayed, [each["state"] for each in self.command("transaction", "list", "--topic", DEFERRED)]

    def destroy(self):
        for node in self.nodes:
            self.kill(node["id"])
        brokers.running.close()
        for data in self.directory.glob("node-?/data"):
            shutil.rmtree(data)


class Tests:
    def __init__(self):
        # The fingerprints of the committed records, and the checksums that the group of receivers has acknowledged.
        self.committed, self.popped, self.sent = [], [], 0

    def producer(self, config=None):
        return Producer(self.cluster.client.config | {"enable.idempotence": True, "batch.num.messages": 1} | (config or {}))

    def write_round(self, producer):
        """Returns the fingerprints. Offset 20 of partition 0 has the greatest timestamp."""
        written, errors = [], []
        for number in range(self.sent, self.sent + ROUND * PARTITIONS):
            key, value, timestamp = b"%d" % number, os.urandom(VALUE_BYTES), FIRST_TIME + (100_000 if number == 20 * PARTITIONS else number)
            producer.produce(ORDERS, value, key, number % PARTITIONS, lambda error, _: errors.append(error), timestamp=timestamp, headers={"h": key})
            written.append((number % PARTITIONS, key, crc32(value), [("h", key)], timestamp))
        assert producer.flush(LIMIT_S) == 0 and not any(errors), errors
        self.sent += len(written)
        return written

    def check_topic(self, topic):
        found = by_partition(fingerprints(self.cluster.client.read(topic)))
        assert found == by_partition(self.committed), f"the {len(found)} records of {topic} are not the {len(self.committed)} committed ones"

    def check_reads(self, pop_count):
        self.check_topic(ORDERS)
        clients = self.cluster.start_java("fetch", f"pull {self.after_first_round}", f"pop {pop_count}", f"offsets {FIRST_TIME + 10 * PARTITIONS}")
        scenario.await_success(clients)
        partition_of = {crc: partition for partition, _, crc, *_ in self.committed}
        for step in ("fetch", "pull"):
            found = [int(crc) for crc, in clients.events(step)]
            assert set(found) == set(partition_of), f"{step} returned {len(found)} records, expected {len(partition_of)}"
            assert sorted(found, key=partition_of.get) == sorted(partition_of, key=partition_of.get), f"{step} repeated or reordered records"
        self.popped += [int(crc) for crc, in clients.events("pop")]
        assert len(set(self.popped) & set(partition_of)) == len(self.popped), "pop returned an acknowledged or an aborted message"
        assert clients.events("searched") == [[str(ROUND)]] * PARTITIONS, clients.events("searched")
        offsets = {name: int(offset) for name, offset in clients.events("offsets")}
        assert (offsets["earliest"], offsets["time"], offsets["max"]) == (0, 10, 20), offsets
        assert 3 * ROUND < offsets["local"] == self.cluster.local_starts()[0] <= offsets["pending"] == offsets["tiered"] + 1 <= offsets["latest"], offsets

    def missing_bucket(self):
        error = start_error("missing", bucket_table(store.missing_url))
        assert all(text in error for text in (store.missing_url.partition("://")[2], store.missing_remedy, "bucket.url")), error

    def wrong_credentials(self):
        error = start_error("wrong", bucket_table(secret_access_key=WRONG_SECRET))
        assert "denied" in error and "credentials" in error, error

    def tiered_reads(self):
        cluster = self.cluster = Cluster("source", 3)
        cluster.client.create(ORDERS, PARTITIONS, TIERED)
        plain, transactional = self.producer(), self.producer({"transactional.id": "billing"})
        self.committed += self.write_round(plain)
        # The cluster time may differ slightly from this clock.
        self.after_first_round = int(time.time() * 1000) + 250
        time.sleep(0.5)
        transactional.init_transactions(LIMIT_S)
        transactional.begin_transaction()
        self.write_round(transactional)
        transactional.abort_transaction(LIMIT_S)
        transactional.begin_transaction()
        self.committed += self.write_round(transactional)
        transactional.commit_transaction(LIMIT_S)
        scenario.wait_until("the markers", lambda: set(cluster.client.offsets(ORDERS, OffsetSpec.latest()).values()) == {3 * ROUND + 2})
        self.committed += self.write_round(plain)
        cluster.await_local_retention()
        self.check_reads(pop_count=50)
        assert len(cluster.client.read(ORDERS, "read_uncommitted")) == self.sent

    def outage(self):
        cluster, consumer, found = self.cluster, self.cluster.client.consumer("waiting"), []

        def has_all():
            found.extend(fingerprints(each for each in consumer.consume(1000, 0.2) if not each.error()))
            return len(found) >= len(self.committed)

        # No node has this round in its cache.
        self.committed += self.write_round(self.producer())
        cluster.await_local_retention()
        end = cluster.client.offsets(ORDERS, OffsetSpec.latest())[0]
        with store.outage():
            self.committed += self.write_round(self.producer())
            consumer.assign([TopicPartition(ORDERS, index, 0) for index in range(PARTITIONS)])
            error = cluster.command("backup", "create", fails=True)
            assert store.url in error, error
            scenario.wait_until("a warning", lambda: store.url in str(cluster.get("bucket")["problems"]))
            assert not has_all(), "all records were read without the store"
            assert max(cluster.local_starts()) <= end, "records were deleted without an upload"
        scenario.wait_until("the waiting consumer", has_all)
        consumer.close()
        assert by_partition(found) == by_partition(self.committed), "the consumer skipped or repeated records"
        cluster.await_local_retention()
        scenario.wait_until("the end of the warning", lambda: not cluster.get("bucket")["problems"])

    def verify(self):
        backup = self.cluster.command("backup", "create")
        assert backup["tiered_bytes"] > backup["size_bytes"], backup
        key = max(store.keys(f"{backup['prefix']}/data"), key=lambda key: len(store.get(key)))
        content = store.get(key)
        store.put(key, content[:-1] + bytes([content[-1] ^ 1]))
        assert key in self.cluster.command("backup", "verify", backup["id"], fails=True)
        store.delete(key)
        assert key in duolog("backup", "verify", backup["id"], "--config", "source/node-0/node.toml", fails=True)
        store.put(key, content)
        self.cluster.command("backup", "verify", backup["id"])

    def topic_restore(self):
        """The backup is also that of the next test."""
        cluster, unfinished = self.cluster, self.producer({"transactional.id": "unfinished", "transaction.timeout.ms": 900_000})
        consumer = cluster.client.consumer("billing")
        offsets = [TopicPartition(ORDERS, index, offset) for index, offset in enumerate(GROUP_OFFSETS)]
        scenario.wait_until("the offset commit", lambda: consumer.commit(offsets=offsets, asynchronous=False))
        consumer.close()
        unfinished.init_transactions(LIMIT_S)
        unfinished.begin_transaction()
        self.write_round(unfinished)
        self.committed += self.write_round(self.producer())
        cluster.client.create(DEFERRED, 1, {"message.type": "MIXED"})
        scenario.await_success(cluster.start_java(f"defer {DELAY_S}"))
        self.backup = cluster.command("backup", "create")
        assert (pending := cluster.pending()) == (["soon", "late"], ["open"]), pending

        cluster.command("topic", "delete", ORDERS, "--yes")
        notes = cluster.command("backup", "restore", self.backup["id"], "--topic", ORDERS, "--as", "undeleted", "--with-commits")["notes"]
        assert f"records of aborted or open transactions, left out: {2 * ROUND * PARTITIONS}" in notes, notes
        self.check_topic("undeleted")
        restored = cluster.client.consumer("billing").committed([TopicPartition("undeleted", each.partition) for each in offsets], LIMIT_S)
        assert [each.offset for each in restored] == list(GROUP_OFFSETS), restored

    def cluster_restore(self):
        self.cluster.command("debug", "bundle", "--file", "bundle.tar.gz")
        self.cluster.destroy()
        self.source_keys = store.keys(f"{self.backup['prefix']}/data")
        assert self.backup["id"] in [each["id"] for each in duolog("backup", "list", "--config", "source/node-0/node.toml")]
        cluster = self.cluster = Cluster("restored", 1, "--restore", self.backup["id"])
        scenario.wait_until("the pending messages", lambda: cluster.pending() == (["late"], ["open"]))
        assert [each.value() for each in cluster.client.read(DEFERRED)] == [b"soon"]
        checker = cluster.start_java("commit")
        assert scenario.wait_until("the offsets", lambda: cluster.client.committed("billing", ORDERS)) == GROUP_OFFSETS
        # The restore has aborted the open transaction, so the uploads continue.
        scenario.wait_until("new uploads", lambda: min(cluster.local_starts()) > self.sent // PARTITIONS - ROUND)
        self.check_reads(pop_count=len(self.committed) - len(self.popped))
        scenario.wait_until("the half message", lambda: sorted(each.value() for each in cluster.client.read(DEFERRED)) == [b"half", b"plain", b"soon"])
        checker.kill()

    def garbage(self):
        cluster, backup = self.cluster, self.cluster.command("backup", "create")
        directory = f"{backup['prefix']}/data"
        cluster.command("topic", "delete", ORDERS, "--yes")
        # An upload that nothing names shows that the collector has run.
        store.put(orphan := f"{directory}/{0:016x}-{1:032x}", b"orphan")
        scenario.wait_until("a collection", lambda: orphan not in store.keys(directory))
        cluster.command("backup", "verify", backup["id"])
        cluster.command("backup", "delete", backup["id"], "--yes")
        scenario.wait_until("the deletion of all but the marker", lambda: len(store.keys(directory)) == 1)
        assert f"backups/{backup['id']}.json" not in store.keys("backups")
        assert store.keys(f"{self.backup['prefix']}/data") >= self.source_keys, "objects of the source cluster were deleted"
        cluster.command("backup", "restore", self.backup["id"], "--topic", ORDERS, "--as", ORDERS)
        self.check_topic(ORDERS)

    def no_credentials(self):
        texts = {str(path): path.read_bytes() for path in [Path("log"), *Path().glob("*/node-?/duolog.log"), *Path().glob("*/node-?/data/*.json")]}
        texts["bundle"] = gzip.decompress(Path("bundle.tar.gz").read_bytes())
        assert all(store.url.encode() in texts[name] for name in ("log", "bundle", "source/node-0/duolog.log")), "the search misses even the URL"
        for name, text in texts.items():
            assert not any(secret.encode() in text for secret in [WRONG_SECRET, *store.credentials.values()]), f"{name} has a credential"


NAMES = ["missing_bucket", "wrong_credentials", "tiered_reads", "outage", "verify", "topic_restore", "cluster_restore", "garbage", "no_credentials"]


def main():
    tests, has_passed = Tests(), True
    for name in NAMES[:NAMES.index(options.test or NAMES[-1]) + 1]:
        if not has_passed:
            record(f"SKIP {name}\n# it depends on a test that has failed")
            continue
        if name.endswith("credentials") and not store.credentials:
            record(f"SKIP {name}")
            continue
        has_passed = False
        with recording_failure(name):
            getattr(tests, name)()
            record(f"PASS {name}")
            has_passed = True


with scenario:
    main()
