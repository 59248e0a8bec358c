"""The differential test: sends the same seeded requests to Kafka and to Duolog, and compares the responses.

See docs/internals/testing.md.
"""
import re
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import accepted
from compare import show
from harness import brokers, options
from harness.results import Failure, record
from session import Session
from subjects import SCENARIOS, await_coordinator
from values import DUOLOG, KAFKA, SIDES

CONFIG = re.compile(r"\[(.*)\]")
CASES_SHOWN = 40


def run_scenario(addresses, seed, name, trace, replicas=None):
    session = Session(addresses, seed, name, trace, replicas)
    try:
        with session.episode():
            SCENARIOS[name](session)
    finally:
        session.close()
    return session


def config_of(difference):
    found = CONFIG.search(difference.mismatch.path)
    return found and found[1]


def case_of(difference):
    if name := config_of(difference):
        values = (difference.mismatch.kafka, difference.mismatch.duolog)
        return name if any(isinstance(value, dict) for value in values) else f"{name} ({show(values[0])}, {show(values[1])})"
    return difference.case


def kind_of(difference):
    """Differences of one kind probably have one cause: the same API, field and, for errors, pair of codes."""
    mismatch = difference.mismatch
    if config_of(difference):
        return f"{difference.api} {CONFIG.sub('', mismatch.path)}"
    if mismatch.is_error:
        kafka, duolog = (show(code, "error_code") for code in (mismatch.kafka, mismatch.duolog))
        return f"{difference.api} {mismatch.path}: Kafka {kafka}, Duolog {duolog}"
    return f"{difference.api} {mismatch.path}"


def print_kind(kind, differences):
    example = min(differences, key=lambda difference: len(show(difference.request)))
    cases = Counter(map(case_of, differences))
    print(f"\n{kind} ({len(differences)} times)")
    print("  cases:    " + "; ".join(case for case, _ in cases.most_common(CASES_SHOWN)) + "; …" * (len(cases) > CASES_SHOWN))
    print(f"  example:  {example.origin}: v{example.version}, {example.case}")
    print(f"  request:  {show(example.request)}")
    values = {KAFKA: example.mismatch.kafka, DUOLOG: example.mismatch.duolog}
    for side in SIDES:
        whole = show(example.responses[side], limit=10_000)
        print(f"  {side + ':':9} {show(values[side], example.mismatch.path)}" + f"  in {whole}" * (len(whole) <= 400))


def check(sessions):
    """Prints the differences of finished sessions. Fails unless all of them are accepted."""
    kinds, reasons, request_count = defaultdict(list), Counter(), 0
    for session in sessions:
        request_count += session.request_count
        for difference in session.differences:
            if reason := accepted.reason_for(difference):
                reasons[reason] += 1
            else:
                kinds[kind_of(difference)].append(difference)
    for kind in sorted(kinds):
        print_kind(kind, kinds[kind])
    print(f"{request_count} requests; accepted differences:", ", ".join(f"{name} {count}" for name, count in reasons.items()) or "none")
    if kinds:
        raise Failure("; ".join(sorted(kinds)))


def main():
    if problem := accepted.compare_with_docs():
        raise Failure(problem)
    if not (names := [name for name in SCENARIOS if options.test in (None, name)]):
        raise Failure(f"the scenarios are {', '.join(SCENARIOS)}")
    first, count = (1, options.seeds or 20) if options.seed is None else (options.seed, options.seeds or 1)
    addresses = {KAFKA: brokers.kafka().bootstrap, DUOLOG: brokers.Duolog(1, broker_group_initial_rebalance_delay_ms=0).bootstrap}
    await_coordinator(Session(addresses, 0, "start", trace=False))
    # Scenarios share no state, and most of their time is waiting.
    with ThreadPoolExecutor(1 if options.trace else len(SCENARIOS)) as pool:
        runs = [(addresses, seed, name, options.trace) for seed in range(first, first + count) for name in names]
        check(pool.map(lambda run: run_scenario(*run), runs))  # An exception cancels the runs that have not started.
    record("PASS seeds")


if __name__ == "__main__":
    main()
