"""The differential test: sends the same seeded requests to Kafka and to Duolog, and compares the responses.

Both must be single nodes without an initial rebalance delay. See docs/internals/conformance.md.
Exit codes: 0 if all differences are accepted, 1 if any is not, 2 if the test could not run.
"""
import argparse
import re
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import accepted
from compare import show
from session import Session
from subjects import SCENARIOS, await_coordinator
from values import DUOLOG, KAFKA, SIDES

CONFIG = re.compile(r"\[(.*)\]")
CASES_SHOWN = 40


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kafka", required=True, metavar="HOST:PORT")
    parser.add_argument("--duolog", required=True, metavar="HOST:PORT")
    parser.add_argument("--seed", type=int, help="the first seed; default 1")
    parser.add_argument("--seeds", type=int, help="how many seeds; default 1 with --seed, else 20")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="only this scenario; may be repeated")
    parser.add_argument("--trace", action="store_true", help="print every request and response")
    arguments = parser.parse_args()
    arguments.seeds = arguments.seeds or (20 if arguments.seed is None else 1)
    arguments.seed = 1 if arguments.seed is None else arguments.seed
    return arguments


def run_scenario(addresses, seed, name, trace):
    session = Session(addresses, seed, name, trace)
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


def main():
    arguments = parse_arguments()
    if problem := accepted.compare_with_docs():
        print(problem, file=sys.stderr)
        return 2
    addresses, started = {KAFKA: arguments.kafka, DUOLOG: arguments.duolog}, time.monotonic()
    await_coordinator(Session(addresses, 0, "start", trace=False))
    seeds, names = range(arguments.seed, arguments.seed + arguments.seeds), arguments.scenario or SCENARIOS
    kinds, reasons, request_count = defaultdict(list), Counter(), 0
    # Scenarios share no state, and most of their time is waiting.
    with ThreadPoolExecutor(1 if arguments.trace else len(SCENARIOS)) as pool:
        runs = [(addresses, seed, name, arguments.trace) for seed in seeds for name in names]
        for session in pool.map(lambda run: run_scenario(*run), runs):  # An exception cancels the runs that have not started.
            request_count += session.request_count
            for difference in session.differences:
                if reason := accepted.reason_for(difference):
                    reasons[reason] += 1
                else:
                    kinds[kind_of(difference)].append(difference)
    for kind in sorted(kinds):
        print_kind(kind, kinds[kind])
    print("\naccepted differences: " + ", ".join(f"{name} {reasons[name]}" for name in accepted.RULES))
    print(f"seeds {seeds[0]} to {seeds[-1]}, {request_count} requests, {time.monotonic() - started:.0f} s: "
          f"{len(kinds)} kinds of differences that are not accepted")
    return 1 if kinds else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as error:
        print(f"the differential test cannot go on: {error}", file=sys.stderr)
        sys.exit(2)
