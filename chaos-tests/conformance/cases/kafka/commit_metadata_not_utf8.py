"""A commit whose metadata is not UTF-8 is stored, with U+FFFD in place of the invalid bytes. Each counts once for the limit of 4096.

Clients in C, Go and PHP send the bytes of a string as they are. Based on confluent-kafka-python #1410. The request is written by hand.
"""
import socket
import struct

from confluent_kafka import TopicPartition

from common import ADDRESS, RUN, check, consumer, create, finish, pause_until


def string(value):
    return struct.pack(">h", len(value)) + value


def call(address, key, version, body):
    request = struct.pack(">hhih", key, version, 1, -1) + body
    with socket.create_connection(address, 30) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        stream = connection.makefile("rb")
        return stream.read(struct.unpack(">i", stream.read(4))[0])[4:]


def commit(metadata):
    """Returns the error code of FindCoordinator or OffsetCommit."""
    found = call(tuple(ADDRESS.rsplit(":", 1)), 10, 0, string(RUN.encode()))
    if error := int.from_bytes(found[:2], "big"):
        return error
    body = string(RUN.encode()) + struct.pack(">ihqi", -1, 0, -1, 1) + string(topic.encode()) + struct.pack(">iiq", 1, 0, 0) + string(metadata)
    return int.from_bytes(call((found[8:-4].decode(), int.from_bytes(found[-4:], "big")), 8, 2, body)[-2:], "big")


topic = create("metadata")
pause_until(lambda: commit(b"") == 0, 60)
check("error code at the limit", 0, commit(b"\xff" * 4096))
check("error code above the limit", 12, commit(b"\xff" * 4097))
check("error code for Latin-1", 0, commit(b"K\xf6ln"))
check("stored metadata", "K\ufffdln", consumer().committed([TopicPartition(topic, 0)], 30)[0].metadata)
finish()
