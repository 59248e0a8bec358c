"""Clients whose configuration names a namespace use a topic and a group that were created without one."""
from common import ENDPOINT, NAME, check, drain, finish, message, outcome, provision, start_consumer, start_producer
from rocketmq import ClientConfiguration, Credentials


def round_trip():
    config = ClientConfiguration(ENDPOINT, Credentials(), "uat", 10)
    start_producer(config).send(message("hello"))
    return drain(start_consumer(config))


provision(f"topic {NAME} NORMAL 4", f"group {NAME}")
check("send and receive with namespace uat", ["hello"], outcome(round_trip))
finish()
