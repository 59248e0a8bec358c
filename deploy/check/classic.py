"""A minimal client of RocketMQ's remoting protocol. It never refreshes a route, so only a load balancer can lead it past a dead node."""

import base64
import contextlib
import hmac
import json
import secrets
import socket
import ssl
import struct
import time

from tools import Failure, expect, wait_while

TOPIC = "classic"
SEND_MESSAGE, HEART_BEAT, GET_ROUTEINFO_BY_TOPIC, GET_PRODUCER_CONNECTION_LIST = 10, 34, 105, 204
VIP_DISTANCE = 2


class Connection(contextlib.AbstractContextManager):
    """It verifies the certificate's host, and signs as `admin`."""

    def __init__(self, cluster, host, port):
        context = ssl.create_default_context(cafile=cluster.ca)
        self.socket = context.wrap_socket(socket.create_connection((host, port), 10), server_hostname=host)
        self.socket.settimeout(60)
        self.secret = cluster.signing_secret.encode()

    def __exit__(self, *_):
        self.socket.close()

    def call(self, code, body=b"", **fields):
        """Returns the body of a successful response."""
        fields = {name: str(value) for name, value in sorted((fields | {"AccessKey": "admin"}).items())}
        fields["Signature"] = base64.b64encode(hmac.digest(self.secret, "".join(fields.values()).encode() + body, "sha1")).decode()
        header = json.dumps({"code": code, "language": "JAVA", "version": 513, "opaque": 1, "flag": 0, "extFields": fields}).encode()
        self.socket.sendall(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)
        with self.socket.makefile("rb") as stream:
            if not (sizes := stream.read(8)):
                raise ConnectionResetError("the connection was closed")
            frame_size, header_size = struct.unpack(">II", sizes)
            header, body = json.loads(stream.read(header_size)), stream.read(frame_size - 4 - header_size)
        expect(header["code"] == 0, f"request {code} failed: {header}")
        return body

    def route(self):
        """The address of each broker."""
        brokers = json.loads(self.call(GET_ROUTEINFO_BY_TOPIC, topic=TOPIC))["brokerDatas"]
        addresses = (broker["brokerAddrs"]["0"].split(":") for broker in brokers)
        return [(host, int(port)) for host, port in addresses]

    def send(self):
        fields = {"defaultTopic": "TBW102", "defaultTopicQueueNums": 1, "sysFlag": 0, "flag": 0, "bornTimestamp": time.time_ns() // 10**6}
        self.call(SEND_MESSAGE, b"message", producerGroup="check", topic=TOPIC, queueId=0, **fields)

    def host_at_broker(self):
        """This client's IP address, as the node sees it."""
        name = secrets.token_hex(8)
        self.call(HEART_BEAT, json.dumps({"clientID": name, "producerDataSet": [{"groupName": name}]}).encode())
        [found] = json.loads(self.call(GET_PRODUCER_CONNECTION_LIST, producerGroup=name))["connectionSet"]
        return found["clientAddr"].split(":")[0]

    def is_closed(self):
        self.socket.setblocking(False)
        try:
            return not self.socket.recv(1)
        except ssl.SSLWantReadError:
            return False
        except OSError:
            return True
        finally:
            self.socket.settimeout(60)


def await_sends(cluster, route):
    """Waits until a new connection to each main port and VIP port stores a message."""

    def problem():
        for host, port in route:
            for distance in [0, VIP_DISTANCE]:
                try:
                    with Connection(cluster, host, port - distance) as connection:
                        connection.send()
                except (OSError, Failure) as error:
                    return f"a send to {host}:{port - distance} failed: {error}"

    wait_while(problem)
