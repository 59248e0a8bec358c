"""Polling with a time limit."""
import time

from .results import Failure


def wait_until(what, condition, limit_s, interval_s=0.2, retried=(), meanwhile=lambda: None):
    """Returns the first true result of `condition`. An exception of a type in `retried` counts as false."""
    deadline, cause = time.monotonic() + limit_s, ""
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except retried as error:
            cause = f"; the last error: {error}"
        meanwhile()
        time.sleep(interval_s)
    raise Failure(f"timed out after {limit_s} s waiting for {what}{cause}")


def eventually(check, limit_s=30):
    """Retries a function until its assertions hold, and returns its result."""
    return wait_until("an assertion", lambda: [check()], limit_s, retried=AssertionError)[0]


def pause_until(condition, limit_s):
    """Returns at the limit too, so that the caller can report what is wrong."""
    deadline = time.monotonic() + limit_s
    while not condition() and time.monotonic() < deadline:
        time.sleep(1)
