"""The checks of a program in cases/."""
import os

failures = []


def check(what, expected, seen):
    print("ok   " if seen == expected else "WRONG", f"{what}: expected {expected}, seen {seen}", flush=True)
    if seen != expected:
        failures.append(what)


def finish():
    os._exit(1 if failures else 0)  # A client's threads would keep the process alive.
