"""Runs kafka-python's own integration tests against a running broker: kafka_python.py SOURCE_DIRECTORY HOST:PORT [TEST].

They expect a broker with the id 0 that creates topics of 4 partitions on first use.
"""
import contextlib
import os
import sys
from pathlib import Path

import pytest

# The source distribution lacks test/service.py. Of that file, the tests need only this to use a running broker.
SERVICE = '''
class ExternalService:
    def __init__(self, host, port):
        self.host, self.port = host, port

    def open(self):
        pass

    def close(self):
        pass


class SpawnedService:
    pass
'''


class Results:
    """A pytest plugin. `lines` has the result of each test; a failure in any of its phases wins."""

    def __init__(self, only):
        self.only, self.lines = only, {}

    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if not self.only or item.name in self.only]

    def pytest_runtest_logreport(self, report):
        name = report.nodeid.split("::")[-1]
        if report.failed:
            errors = [line for line in report.longreprtext.splitlines() if line.startswith("E ")]
            self.lines[name] = f"FAIL {name}\n# {errors[0][1:].strip() if errors else 'see the log'}"
        elif report.skipped:
            self.lines[name] = f"SKIP {name}\n# {report.longrepr[-1].removeprefix('Skipped: ')}"
        elif report.when == "call":
            self.lines[name] = f"PASS {name}"


source, address, *only = sys.argv[1:]
os.environ.update(KAFKA_ROOT=os.getcwd(), KAFKA_URI=f"kafka://{address}", KAFKA_VERSION="4.3")
os.chdir(source)
sys.path.insert(0, source)
Path("test/__init__.py").touch()
Path("test/service.py").write_text(SERVICE)
results = Results(only)
files = [f"test/integration/test_{client}_integration.py" for client in ("admin", "consumer", "producer")]
with contextlib.redirect_stdout(sys.stderr):
    status = pytest.main(["-p", "no:cacheprovider", "-v", "--tb=short", "--timeout", "120", *files], [results])
print("\n".join(results.lines.values()))
sys.exit(0 if status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) else status)
