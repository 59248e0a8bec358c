"""An attempt with kafka-python. It takes the arguments of clients.py."""
import logging
import os
import sys
from pathlib import Path

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError
from kafka.net.sasl.oauth import AbstractTokenProvider

address, mechanism, user, secret, topic, name, ca = sys.argv[1:]


def finish(outcome):
    print(outcome, flush=True)
    os._exit(0)


class FailedBootstrap(logging.Handler):
    """The client only logs a failed login. It retries for 30 s, and then raises a time-out."""

    def emit(self, record):
        if record.msg.startswith("Bootstrap connection"):
            finish(record.getMessage())


class TokenFile(AbstractTokenProvider):
    def token(self):
        return Path(secret).read_text()


def attempt():
    config = {"bootstrap_servers": address, "ssl_cafile": ca}
    if mechanism == "certificate":
        config |= {"security_protocol": "SSL", "ssl_certfile": f"{secret}.crt", "ssl_keyfile": f"{secret}.key"}
    else:
        config |= {"security_protocol": "SASL_SSL", "sasl_mechanism": mechanism, "sasl_plain_username": user, "sasl_plain_password": secret,
                   "sasl_oauth_token_provider": TokenFile()}
    KafkaProducer(**config, enable_idempotence=False).send(topic, name.encode()).get(60)
    consumer = KafkaConsumer(topic, **config, group_id=name, auto_offset_reset="earliest", enable_auto_commit=False, consumer_timeout_ms=60_000)
    if not any(record.value == name.encode() for record in consumer):
        return "timed out"
    consumer.commit()
    return "ok"


logging.getLogger("kafka").addHandler(FailedBootstrap(logging.WARNING))
try:
    finish(attempt())
except KafkaError as error:
    finish(repr(error))
