"""The part security-differential: the differential test of authorization, SASL and their administration."""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import administration
import authorization
import keys
import logins
from harness import options
from harness.results import run_tests
from main import check
from secure_brokers import start_duolog, start_kafka
from secure_session import SecureSession
from subjects import await_coordinator
from values import DUOLOG, KAFKA

TESTS = {
    "authorization": authorization.SCENARIOS,
    "fetch_session": {"fetch session": authorization.fetch_session},
    "acl_patterns": {"ACL patterns": authorization.patterns},
    "sasl": {"SASL states": logins.states, "passwords": logins.passwords, "tokens": logins.tokens},
    "scram_users": {"SCRAM users": administration.scram_users},
    "quotas": {"quotas": administration.quotas},
}


def run_scenario(name, scenario):
    with contextlib.closing(SecureSession(addresses, name)) as session, session.episode():
        scenario(session)
    return session


def run(test):
    with ThreadPoolExecutor(4) as pool:
        check(pool.map(run_scenario, TESTS[test], TESTS[test].values()))


keys.create_all(options.binary)
addresses = {KAFKA: start_kafka()[0], DUOLOG: start_duolog(1)[0]}
await_coordinator(SecureSession(addresses, "start"))
run_tests(TESTS, run)
