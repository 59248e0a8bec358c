"""The differential test of authorization, SASL and their administration: lockstep.py KAFKA DUOLOG [TEST].

Both brokers are single nodes as in brokers.sh. Prints a result for each test, and the differences to standard error.
"""
import contextlib
import sys
import traceback
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import accepted
import administration
import authorization
import logins
from main import kind_of, print_kind
from secure_session import SecureSession
from subjects import await_coordinator
from values import SIDES

TESTS = {
    "differential_authorization": authorization.SCENARIOS,
    "differential_fetch_session": {"fetch session": authorization.fetch_session},
    "differential_acl_patterns": {"ACL patterns": authorization.patterns},
    "differential_sasl": {"SASL states": logins.states, "passwords": logins.passwords, "tokens": logins.tokens},
    "differential_scram_users": {"SCRAM users": administration.scram_users},
    "differential_quotas": {"quotas": administration.quotas},
}
addresses, only = dict(zip(SIDES, sys.argv[1:3])), sys.argv[3:]


def run_scenario(name, scenario):
    with contextlib.closing(SecureSession(addresses, name)) as session, session.episode():
        scenario(session)
    return session


def problems_of(scenarios):
    kinds = defaultdict(list)
    with ThreadPoolExecutor(4) as pool:
        sessions = list(pool.map(run_scenario, scenarios, scenarios.values()))
    for session in sessions:
        for difference in session.differences:
            if not accepted.reason_for(difference):
                kinds[kind_of(difference)].append(difference)
    with contextlib.redirect_stdout(sys.stderr):
        for kind in sorted(kinds):
            print_kind(kind, kinds[kind])
        print(f"{sum(session.request_count for session in sessions)} requests, {len(kinds)} kinds of differences that are not accepted")
    return sorted(kinds)


await_coordinator(SecureSession(addresses, "start"))
for test in only or TESTS:
    try:
        problems = problems_of(TESTS[test])
    except (AssertionError, OSError) as error:
        traceback.print_exc()
        problems = [str(error)]
    print(f"FAIL {test}\n# " + "; ".join(problems) if problems else f"PASS {test}", flush=True)
