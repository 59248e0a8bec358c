"""Without a transactional id, InitProducerId always returns a new producer id.

@platformatic/kafka 2.12.1 sends id 0 and epoch 0 where other clients send -1. If the broker echoes the id, all such producers are one
producer, and their records are dropped as duplicates. The request is written by hand.
"""
import socket
import struct
import time

from common import ADDRESS, check, finish


def init_producer_id():
    """Sends version 3 with producer id 0 and epoch 0. Returns (error code, id, epoch)."""
    request = struct.pack(">hhih", 22, 3, 1, -1) + b"\0" + b"\0" + struct.pack(">iqh", 60000, 0, 0) + b"\0"
    with socket.create_connection(tuple(ADDRESS.rsplit(":", 1)), 30) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        stream = connection.makefile("rb")
        response = stream.read(struct.unpack(">i", stream.read(4))[0])
    return struct.unpack(">hqh", response[9:21])


producers, deadline = [], time.time() + 30
while len(producers) < 3 and time.time() < deadline:
    error, producer_id, epoch = init_producer_id()
    if error:
        time.sleep(0.5)
    else:
        producers.append((producer_id, epoch))
check("different ids", 3, len({producer_id for producer_id, _ in producers}))
check("epochs", [0, 0, 0], [epoch for _, epoch in producers])
finish()
