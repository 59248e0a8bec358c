"""A producer that knows the server only through a TCP relay, as behind a load balancer or a mapped port, sends through that relay.

The second relay begins each connection with a line of HAProxy's PROXY protocol.
"""
import os
import socket
import threading

from common import ENDPOINT, NAME, check, finish, message, outcome, provision, start_producer
from rocketmq import ClientConfiguration, Credentials

port = ENDPOINT.rsplit(":", 1)[1]


def start_relay(greeting):
    """Returns the relay's address, and a list with the sizes of the forwarded chunks."""
    # RocketMQ detects the header on its only port. Duolog has a listener for each case.
    host, port = os.environ.get("PROXY_PROTOCOL_ENDPOINT" if greeting else "RELAY_ENDPOINT", ENDPOINT).rsplit(":", 1)
    listener, sizes = socket.create_server(("127.0.0.1", 0)), []

    def copy(source, target):
        while data := source.recv(65536):
            sizes.append(len(data))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)

    def accept():
        while True:
            near, far = listener.accept()[0], socket.create_connection((host, int(port)))
            far.sendall(greeting)
            for pair in ((near, far), (far, near)):
                threading.Thread(target=outcome, args=(lambda pair=pair: copy(*pair),), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"127.0.0.1:{listener.getsockname()[1]}", sizes


def send(greeting):
    address, sizes = start_relay(greeting)
    start_producer(ClientConfiguration(address, Credentials(), request_timeout=10)).send(message("x" * 200_000))
    return "through the relay" if sum(sizes) > 200_000 else "past the relay, to an address from the route"


provision(f"topic {NAME} NORMAL 4")
check("the message goes", "through the relay", outcome(lambda: send(b"")))
line = f"PROXY TCP4 192.0.2.7 127.0.0.1 40000 {port}\r\n".encode()
check("with the PROXY protocol it goes", "through the relay", outcome(lambda: send(line)))
finish()
