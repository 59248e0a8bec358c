"""Runs the cases of a directory, four at a time: run.py DIRECTORY GO_PROGRAMS ADDRESS [CASE].

A case is a program that takes the broker's address and exits with 0 if the broker behaves as the real one.
Its output goes to CASE.log in the current directory.
"""
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LIMIT_S = 400
directory, go_programs, address, *only = sys.argv[1:]


def run(case):
    command = [sys.executable, case] if case.suffix == ".py" else [Path(go_programs, case.stem)]
    log = Path(case.stem + ".log")
    with log.open("w") as output:
        status = subprocess.call(["timeout", str(LIMIT_S), *command, address], stdout=output, stderr=output)
    if status == 0:
        return f"PASS {case.stem}"
    lines = log.read_text(errors="replace").splitlines()
    reasons = [line for line in lines if line.startswith("WRONG")] or lines[-1:]
    return f"FAIL {case.stem}\n# exit code {status}; " + "; ".join(reasons)


cases = [path for path in sorted(Path(directory).iterdir()) if path.suffix in (".py", ".go") and path.stem != "common"]
with ThreadPoolExecutor(4) as pool:
    for result in pool.map(run, [case for case in cases if not only or case.stem in only]):
        print(result, flush=True)
