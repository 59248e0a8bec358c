"""A PostgreSQL server that runs until the part ends."""
import os
import signal
import subprocess
import sys

import psycopg

from harness import brokers, install, options
from harness.waits import wait_until


def start():
    """Returns the directory of PostgreSQL's programs."""
    programs = install.conda("postgresql", "check-back/conda-packages.txt") / "bin"
    # PostgreSQL refuses to run as root. Another account might not be allowed to read the cache, so a user namespace renames root.
    as_user = ["unshare", "--map-user=65534", "--map-group=65534"] if os.geteuid() == 0 else []
    initialize = [programs / "initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync", "postgresql"]
    subprocess.run(as_user + initialize, stdout=sys.stderr, check=True)
    serve = [programs / "postgres", "-D", "postgresql", "-h", "127.0.0.1", "-p", str(options.port_base + brokers.POSTGRESQL), "-k", ""]
    server = brokers.running.enter_context(subprocess.Popen(as_user + serve))
    # After SIGTERM it would wait for its clients.
    brokers.running.callback(server.send_signal, signal.SIGINT)
    wait_until("PostgreSQL", lambda: query("postgres", "SELECT 1"), brokers.READY_LIMIT_S, retried=psycopg.OperationalError)
    return programs


def url(database):
    return f"postgresql://{brokers.address(brokers.POSTGRESQL)}/{database}?user=postgres"


def query(database, statements):
    """Returns the rows, if the first statement has any."""
    with psycopg.connect(url(database), autocommit=True) as connection:
        cursor = connection.execute(statements)
        return cursor.fetchall() if cursor.description else []
