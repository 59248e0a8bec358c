"""The entry point of `cargo xtask deploy-check`. run.sh installs the tools first."""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import traceback
from functools import partial
from pathlib import Path

import cluster
import files
import monitoring
from sandbox import Engine, Image, prepare_outside
from tools import Failure
from ways import Compose, Helm, Systemd

# Each entry has the part, the variant's name, the deployment and the procedures.
CLUSTERS = [
    ("systemd", "systemd", Systemd, ["restart", "crash", "replace", "restore"]),
    ("compose", "compose", Compose, ["restart", "replace", "restore"]),
    ("helm", "helm-node-port", partial(Helm, service_type="NodePort"), ["restart", "replace", "scale", "restore"]),
    ("helm", "helm-load-balancer", partial(Helm, service_type="LoadBalancer"), []),
]
# The parts that run no nodes.
STATIC = {"files": files.check, "monitoring": monitoring.check}
PARTS = [*STATIC, "systemd", "compose", "helm"]


def run_cluster(binary, deployment, procedures, directory):
    with contextlib.closing(Engine(directory, Image(directory, binary))) as engine:
        cluster.check(deployment(engine), procedures)


def passes(name, check):
    print(name)
    directory = Path(tempfile.mkdtemp(prefix=f"duolog-deploy-{name}-"))
    try:
        check(directory)
    except Exception as error:
        print(f"  FAILED: {error if isinstance(error, Failure) else traceback.format_exc()}\n  Files and logs: {directory}")
        return False
    shutil.rmtree(directory)
    return True


def main():
    parser = argparse.ArgumentParser(prog="cargo xtask deploy-check")
    parser.add_argument("--binary", type=lambda path: Path(path).resolve())
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*")
    options = parser.parse_args()
    parts = options.parts or PARTS
    if unknown := set(parts) - set(PARTS):
        parser.error(f"unknown part {unknown.pop()}: expected one of {', '.join(PARTS)}")
    checks = [(part, check) for part, check in STATIC.items() if part in parts]
    if set(parts) - set(STATIC):
        if not options.binary or os.geteuid() != 0:
            parser.error("all parts but `files` and `monitoring` need --binary, and root to create namespaces")
        if not options.isolated:
            # No address, mount or process outlives these namespaces.
            unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
            os.execvp("unshare", [*unshare, *sys.orig_argv, "--isolated"])
        # The first process of a PID namespace ignores signals for which it has no handler.
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
        os.umask(0o022)
        prepare_outside()
    for part, name, deployment, procedures in CLUSTERS:
        if part in parts:
            checks.append((name, partial(run_cluster, options.binary, deployment, procedures)))
    results = [passes(name, check) for name, check in checks]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
