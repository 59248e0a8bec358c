"""rocketmq-python-client. The subcommands and their output are in ../README.md."""

import signal
import sys
import threading

import probe
import receive
import send

SUBCOMMANDS = {"send": send.run, "receive": receive.run, "probe": probe.run}


def main():
    words = iter(sys.argv[2:])
    options = {name.removeprefix("--"): value for name, value in zip(words, words)}
    sigterm = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: sigterm.set())
    SUBCOMMANDS[sys.argv[1]](options, sigterm)


if __name__ == "__main__":
    main()
