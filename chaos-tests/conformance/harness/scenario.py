"""A test with client processes."""
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from confluent_kafka import KafkaException

from .results import Failure
from .waits import wait_until

STOP_LIMIT_S = 30


class Process(subprocess.Popen):
    """A process group. Its directory has its output in `out` and its errors in `log`."""

    def __init__(self, command, directory, may_exit):
        self.directory, self.may_exit, self.is_killed = directory, may_exit, False
        directory.mkdir(exist_ok=True)
        with (directory / "out").open("a") as out, (directory / "log").open("a") as log:
            super().__init__(list(map(str, command)), cwd=directory, stdin=subprocess.DEVNULL, stdout=out, stderr=log, process_group=0)

    def lines(self, file="out"):
        """Returns the words of each complete line."""
        path = self.directory / file
        text = path.read_text(errors="replace") if path.exists() else ""
        return [words for line in text.split("\n")[:-1] if (words := line.split())]

    def events(self, name):
        """Returns the other words of each line that begins with `name`."""
        return [words[1:] for words in self.lines() if words[0] == name]

    def has_exited(self):
        return self.poll() is not None

    def kill(self):
        # A second signal could reach another group with the same id.
        if not self.is_killed:
            self.may_exit = self.is_killed = True
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
            self.wait()


class Scenario:
    """A context that kills its processes at the end. A wait fails if one of them has exited unexpectedly."""

    def __init__(self, name, wait_limit_s=120, interval_s=0.2):
        self.name, self.wait_limit_s, self.interval_s = name, wait_limit_s, interval_s
        self.directory, self.processes, self.started_at = Path(name).absolute(), [], time.monotonic()
        self.directory.mkdir()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()

    def log(self, step):
        sys.stderr.write(f"{time.monotonic() - self.started_at:5.1f} s {self.name}: {step}\n")

    def start(self, role, *command, may_exit=False):
        self.processes.append(Process(command, self.directory / role, may_exit))
        return self.processes[-1]

    def check_processes(self):
        for process in self.processes:
            if not process.may_exit and process.has_exited():
                raise Failure(f"{process.directory.name} exited with code {process.returncode}; its last lines: {process.lines()[-3:]}")

    def wait_until(self, what, condition, meanwhile=lambda: None, limit_s=None):
        """Returns the first true result. Retries failed requests, because nodes are being killed."""
        def between_attempts():
            self.check_processes()
            meanwhile()

        result = wait_until(what, condition, limit_s or self.wait_limit_s, self.interval_s, (KafkaException, OSError), between_attempts)
        self.log(what)
        return result

    def await_event(self, event, processes, limit_s=None):
        for process in processes:
            self.wait_until(f'"{event}" from {process.directory.name}', lambda: process.events(event), limit_s=limit_s)

    def await_success(self, process):
        self.wait_until(f"the exit of {process.directory.name}", process.has_exited)
        process.kill()
        if process.returncode != 0:
            raise Failure(f"{process.directory.name} exited with code {process.returncode}")

    def stop(self, processes):
        """The processes must exit on SIGTERM."""
        self.check_processes()
        for process in processes:
            process.may_exit = True
            process.terminate()
        for process in processes:
            self.wait_until(f"the exit of {process.directory.name} after SIGTERM", process.has_exited, limit_s=STOP_LIMIT_S)
            process.kill()
