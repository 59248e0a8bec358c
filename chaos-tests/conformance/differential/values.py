"""Values that are not the same on both brokers, or from one run to the next."""
import time

KAFKA, DUOLOG = SIDES = ("Kafka", "Duolog")
MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS


def now_ms():
    return int(time.time() * 1000)


class Symbol:
    """A value that each broker chooses for itself, such as a topic id. `values` maps a side to its value."""

    def __init__(self, label, values=None):
        self.label = label
        self.values = values or {}

    def on(self, side):
        return self.values[side]

    def __repr__(self):
        return f"<{self.label}>"


def resolve(value, side):
    """Returns `value` with its symbols resolved for `side`."""
    return value.on(side) if hasattr(value, "on") else value


class Clock:
    """The time base T of a scenario. It is ten minutes before the start, so a record's own time never looks like a broker's."""

    def __init__(self):
        self.started_ms = now_ms()
        self.base_ms = self.started_ms - 10 * MINUTE_MS

    def at(self, delta_ms):
        return self.base_ms + delta_ms

    def label(self, timestamp_ms):
        """Returns a timestamp in a form that is the same in every run."""
        if self.started_ms <= timestamp_ms <= now_ms():
            return "<broker time>"
        if abs(timestamp_ms - self.base_ms) <= 48 * HOUR_MS:
            return f"T{timestamp_ms - self.base_ms:+}"
        return timestamp_ms
