"""Raw Kafka requests over TLS, and the items of the administration requests for security."""
import hashlib
import ssl
from enum import IntEnum

from kafka.net.sasl.scram import ScramClient

import keys
import wire

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
LITERAL, PREFIXED = 3, 4
DENY, ALLOW = 2, 3
Operation = IntEnum(
    "Operation", "ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE", start=2)
SCRAM = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}
# The port offset from the SASL listener to the listener for client certificates.
MUTUAL = 4


def above(address, ports):
    host, port = address.rsplit(":", 1)
    return f"{host}:{int(port) + ports}"


def tls_context(certificate=None):
    """`certificate` is the path of a client certificate and its key, without the suffix."""
    context = ssl.create_default_context(cafile=keys.CA)
    if certificate:
        context.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
    return context


def plain(user, password, acting_as=""):
    return f"{acting_as}\0{user}\0{password}".encode()


class Connection(wire.Connection):
    """Logs in whenever it connects, if it has a user: `admin` with PLAIN, and any other with SCRAM and the same password."""

    def __init__(self, side, address, user=None, certificate=None):
        super().__init__(side, address)
        self.user, self.certificate = user, certificate

    def open(self):
        super().open()
        self.socket = tls_context(self.certificate).wrap_socket(self.socket, server_hostname=self.address[0])
        if self.user == "admin":
            self.expect("SaslHandshake", mechanism="PLAIN")
            self.expect("SaslAuthenticate", auth_bytes=plain("admin", keys.password("admin")))
        elif self.user:
            client = ScramClient(self.user, keys.password("app"), "SCRAM-SHA-256")
            self.expect("SaslHandshake", mechanism="SCRAM-SHA-256")
            client.process_server_first_message(bytes(self.expect("SaslAuthenticate", auth_bytes=client.first_message())["auth_bytes"]))
            self.expect("SaslAuthenticate", auth_bytes=client.final_message())

    def expect(self, api, **fields):
        response = self.call(api, 1, **fields)
        assert response.get("error_code") == 0, f"{self.user} cannot log in to {self.side}: {response}"
        return response

    def send(self, api, version, fields):
        """If the broker has closed the connection, `receive` reports that."""
        try:
            super().send(api, version, fields)
        except (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError):
            pass

    def read(self, size):
        try:
            return super().read(size)
        except ssl.SSLError as error:
            raise ConnectionResetError from error


def acl(user, operation, resource_type, name, pattern=LITERAL, host="*", permission=ALLOW):
    return {
        "resource_type": resource_type, "resource_name": name, "resource_pattern_type": pattern, "principal": f"User:{user}", "host": host,
        "operation": int(operation), "permission_type": permission,
    }


def acl_filter(user, name=None):
    return {
        "resource_type_filter": 1, "resource_name_filter": name, "pattern_type_filter": 1, "principal_filter": f"User:{user}",
        "host_filter": None, "operation": 1, "permission_type": 1,
    }


def credential(user, password, mechanism="SCRAM-SHA-256", iterations=4096):
    salt = hashlib.sha256(user.encode()).digest()
    salted = hashlib.pbkdf2_hmac("sha" + mechanism[-3:], password.encode(), salt, iterations)
    return {"name": user, "mechanism": SCRAM[mechanism], "iterations": iterations, "salt": salt, "salted_password": salted}


def quota(entity, **values):
    """`entity` maps `user` or `client-id` to a name, or to None for the default. The value None removes a quota."""
    return {
        "entity": [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()],
        "ops": [{"key": key, "value": float(value or 0), "remove": value is None} for key, value in values.items()],
    }
