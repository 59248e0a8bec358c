"""The cluster under test: its addresses, users and ACLs, and the relays in front of it."""
import contextlib
import os
import socket
import struct
import subprocess
import threading

import keys
import raw
from harness.waits import eventually
from raw import GROUP, PREFIXED, TOPIC, TRANSACTIONAL_ID, Operation
from secure_brokers import HTTP
from subjects.log import new_topic

# The client address that the relays report. The ACLs of the user `remote` name only this host.
REMOTE_HOST = "192.0.2.7"
QUOTA_BYTES_PER_S = 20_000


def error_codes(value):
    if isinstance(value, dict):
        return {value.get("error_code", 0)}.union(*map(error_codes, value.values()))
    return set().union(*map(error_codes, value)) if isinstance(value, list) else set()


class Relay:
    """Forwards connections from the port above `target` to `target`. `proxy_version` is that of the PROXY protocol, if any."""

    def __init__(self, target, proxy_version=None):
        host, port = target.rsplit(":", 1)
        self.target, self.address = (host, int(port)), raw.above(target, 1)
        addresses = socket.inet_aton(REMOTE_HOST) + socket.inet_aton(host) + struct.pack(">HH", 40_000, int(port))
        self.header = {
            None: b"",
            1: f"PROXY TCP4 {REMOTE_HOST} {host} 40000 {port}\r\n".encode(),
            2: b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + struct.pack(">H", len(addresses)) + addresses,
        }[proxy_version]
        threading.Thread(target=self.accept, args=[socket.create_server((host, int(port) + 1))], daemon=True).start()

    def accept(self, listener):
        while True:
            near, far = listener.accept()[0], socket.create_connection(self.target)
            far.sendall(self.header)
            for pair in ((near, far), (far, near)):
                threading.Thread(target=self.copy, args=pair, daemon=True).start()

    @staticmethod
    def copy(source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_WR)


class Cluster:
    """`nodes` are the addresses for Kafka clients with SASL. `binary` is None for Apache Kafka."""

    def __init__(self, nodes, binary):
        self.nodes, self.binary = nodes, binary
        self.create_users()
        topics = [new_topic("app-orders", 6), new_topic("app-bulk"), new_topic("app-messages")]
        self.change("CreateTopics", 4, topics=topics, timeout_ms=30_000)
        self.create_acls()
        self.change("AlterClientQuotas", 1, entries=[
            raw.quota({"user": "slow-writer"}, producer_byte_rate=QUOTA_BYTES_PER_S),
            raw.quota({"user": "slow-reader"}, consumer_byte_rate=QUOTA_BYTES_PER_S),
        ])
        for node in nodes:
            eventually(lambda: self.has_quotas(node))

    def addresses(self, ports):
        return [raw.above(node, ports) for node in self.nodes]

    def call(self, api, version, node=None, **fields):
        """Sends a request as the super user."""
        with contextlib.closing(raw.Connection("the broker", node or self.nodes[0], "admin")) as connection:
            return connection.call(api, version, **fields)

    def change(self, api, version, **fields):
        response = self.call(api, version, **fields)
        assert "connection" not in response and error_codes(response) == {0}, f"{api}: {response}"

    def duolog(self, *arguments, user=None):
        """Runs a command, with the password of `user` if there is one."""
        login = {"DUOLOG_CLIENT_TLS_CA": keys.CA, "DUOLOG_CLIENT_USERNAME": user, "DUOLOG_CLIENT_PASSWORD": keys.password(user)} if user else {}
        return subprocess.run([self.binary, *arguments], env=os.environ | login, capture_output=True, text=True, timeout=120)

    def create_users(self):
        for user in keys.USERS[1:]:
            if self.binary:
                done = self.duolog("user", "create", user, "--new-password", keys.password(user), "--secret", keys.signing_secret(user),
                                   "-b", self.addresses(HTTP)[0], user="admin")
                assert done.returncode == 0, done.stderr
                continue
            for mechanism in raw.SCRAM:
                self.change("AlterUserScramCredentials", 0, deletions=[], upsertions=[raw.credential(user, keys.password(user), mechanism)])

    def create_acls(self):
        """Everything is named `app-…`. `groupless` may use only the topics, and `stranger` nothing."""
        topics = [(Operation.WRITE, TOPIC), (Operation.READ, TOPIC)]
        everything = [*topics, (Operation.READ, GROUP), (Operation.WRITE, TRANSACTIONAL_ID)]
        grants = {"app": everything, "remote": everything, "groupless": topics, "slow-writer": topics, "slow-reader": topics}
        self.change("CreateAcls", 3, creations=[
            raw.acl(user, *grant, "app-", PREFIXED, REMOTE_HOST if user == "remote" else "*") for user in grants for grant in grants[user]
        ])

    def has_quotas(self, node):
        assert len(self.call("DescribeClientQuotas", 1, node, components=[])["entries"]) == 2, f"{node} does not show the quotas"
