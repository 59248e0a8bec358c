"""The results of a part: the lines "PASS TEST", "FAIL TEST" and "SKIP TEST" in its file `results`. A line "# REASON" follows each FAIL, and may follow a SKIP."""
import re
import subprocess
import traceback
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from fnmatch import fnmatchcase

from . import ROOT, options


class Failure(Exception):
    pass


def record(lines):
    with open("results", "a") as results:
        results.write(lines + "\n")


@contextmanager
def recording_failure(name):
    """Records an exception as a failed test, and continues after the block."""
    try:
        yield
    except Exception as error:
        traceback.print_exc()
        record(f"FAIL {name}\n# {' '.join((str(error) or repr(error)).split())}")


def run_tests(names, test, threads=1):
    """Calls `test` with each selected name. It passes unless it raises an exception."""
    def run(name):
        with recording_failure(name):
            test(name)
            record(f"PASS {name}")

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(run, [name for name in names if options.test in (None, name)]))


def run_suite(*command):
    """Runs a program that prints its results and then exits with 0. Its last argument is the selected test, if any."""
    with open("results", "a") as results:
        subprocess.run([*command, options.test] if options.test else command, stdin=subprocess.DEVNULL, stdout=results, check=True)


def listed(file):
    """Returns the reason for each pattern that a file lists for this broker and part."""
    broker = "peer" if options.peer else "duolog"
    return dict(re.findall(rf"^(?:{broker}|both) +{options.part}/(\S+) +(.+)", (ROOT / file).read_text(), re.M))


def listed_reason(patterns, name):
    return next((reason for pattern, reason in patterns.items() if fnmatchcase(name, pattern)), None)


def report(exit_code, elapsed_s):
    """Prints the skipped tests, the unexpected results and a summary. Returns whether all are as expected. `exit_code` is None after a timeout."""
    (path := options.directory / "results").touch()
    results = re.findall(r"^(PASS|FAIL|SKIP) (.*)(?:\n# (.*))?", path.read_text(errors="replace"), re.M)
    patterns = listed("expected-failures.txt")
    skip_patterns = listed("expected-skips.txt")
    counts = Counter()
    skipped_by_reason = defaultdict(list)
    problems = []
    for verdict, name, reason in results:
        is_listed = listed_reason(patterns, name) is not None
        skip_reason = listed_reason(skip_patterns, name)
        if verdict == "FAIL" and not is_listed:
            problems.append(f"{options.part}/{name} FAILS: {reason[:400]}")
        elif verdict == "PASS" and is_listed:
            problems.append(f"{options.part}/{name} passes: remove it from expected-failures.txt")
        elif verdict == "SKIP" and not skip_reason:
            problems.append(f"{options.part}/{name} is skipped, but not listed in expected-skips.txt: {reason or 'it gives no reason'}")
        else:
            counts[verdict] += 1
            if verdict == "SKIP":
                skipped_by_reason[reason or skip_reason].append(name)
    # `cargo xtask soak` copies these lines into its table.
    for reason, names in skipped_by_reason.items():
        print(f"SKIPPED {', '.join(names)}: {reason}")
    if exit_code != 0:
        problems.append("the part timed out" if exit_code is None else f"the part exited with code {exit_code}")
    if counts["SKIP"] == len(results):
        problems.append("no test ran: check the test's name")
    for pattern in patterns:
        if not options.test and not any(fnmatchcase(name, pattern) for _, name, _ in results):
            problems.append(f"no test matches {options.part}/{pattern} of expected-failures.txt")
    print(*problems, f"{options.part}: {counts['PASS']} passed, {counts['FAIL']} failed as expected, {counts['SKIP']} skipped, "
          f"{len(problems)} unexpected, {elapsed_s:.0f} s", sep="\n")
    return not problems
