"""The entry point of `cargo xtask deploy-check` and of the checks of `cargo xtask release`. run.sh installs the tools first."""

import argparse
import atexit
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import traceback
from functools import partial
from pathlib import Path

import artifacts
import compose
import docker
import files
import helm
import helm_guest
import kubernetes
import monitoring
import one_container
import podman
import ratios
import systemd
from tools import Failure, NotRun, prepare_outside

# Each entry has the part, the variant's name, the engine and the cluster. Neighbours with the same engine share its guest.
CLUSTERS = [
    ("systemd", "systemd", podman.Podman, systemd.Systemd),
    ("compose", "compose", podman.Podman, compose.Compose),
    ("helm", "helm-node-port", podman.Podman, helm.NodePorts),
    ("helm", "helm-load-balancer", podman.Podman, helm.LoadBalancers),
    ("docker", "docker-compose", docker.Docker, compose.DockerCompose),
    ("docker", "docker-compose-dev", docker.Docker, compose.Development),
    ("docker", "docker-run", docker.Docker, one_container.OneContainer),
    ("kubelet", "kubelet-three-pods", kubernetes.Kubernetes, helm_guest.ThreePods),
    ("kubelet", "kubelet-trial", kubernetes.Kubernetes, helm_guest.Trial),
]
# The parts that run no nodes.
STATIC = {"files": files.check, "monitoring": monitoring.check}
PARTS = [*STATIC, "systemd", "compose", "helm", "docker", "kubelet"]
# The parts that need --archive.
RELEASE_PARTS = ["archive", "image", "testcontainers", "ratios"]


class Engines:
    """Starts a guest when a check needs it. It stops the previous one, because both use the same addresses."""

    def __init__(self, host):
        self.host, self.current, self.stack = host, host, contextlib.ExitStack()

    def get(self, kind):
        if not isinstance(self.current, kind):
            self.close()
            if not isinstance(self.host, kind):
                self.current = kind(self.stack, self.host)
        return self.current

    def close(self):
        self.current = self.host
        self.stack.close()


def run_cluster(engines, kind, binary, runner, cluster, directory):
    engine = engines.get(kind)
    with contextlib.ExitStack() as stack:
        stack.callback(engine.clear)
        cluster(stack, directory, engine, binary, runner).check()


def release_checks(engine, release, debian, ubuntu):
    """Each entry has the part, the name and the check."""

    def in_engine(check, *arguments):
        def run(directory):
            try:
                check(*arguments, directory)
            finally:
                engine.clear()

        return run

    return [
        ("archive", "archive-contents", partial(artifacts.check_contents, release)),
        ("archive", "archive-debian", in_engine(artifacts.check_archive, release, engine, debian)),
        ("archive", "archive-ubuntu", in_engine(artifacts.check_ubuntu, release, engine, ubuntu)),
        ("image", "image", in_engine(artifacts.check_image, release, engine)),
        ("testcontainers", "testcontainers-python", in_engine(artifacts.check_python, engine)),
        ("testcontainers", "testcontainers-java", in_engine(artifacts.check_java, engine)),
        ("ratios", "ratios", partial(ratios.report, release)),
    ]


def passes(name, check):
    """Returns None for a check that was not run."""
    print(name)
    directory = Path(tempfile.mkdtemp(prefix=f"duolog-deploy-{name}-"))
    try:
        check(directory)
    except NotRun as reason:
        print(f"  NOT RUN: {reason}")
        shutil.rmtree(directory)
        return None
    except Exception as error:
        print(f"  FAILED: {error if isinstance(error, Failure) else traceback.format_exc()}\n  Files and logs: {directory}")
        return False
    shutil.rmtree(directory)
    return True


def main():
    parser = argparse.ArgumentParser(prog="cargo xtask deploy-check")
    parser.add_argument("--binary", type=lambda path: Path(path).resolve())
    parser.add_argument("--chaos-runner", type=lambda path: Path(path).resolve())
    parser.add_argument("--archive", dest="release", type=lambda path: artifacts.Release(Path(path).resolve()))
    parser.add_argument("--pull", action="store_true")
    for name in ["--base-image", "--ubuntu-image", "--source"]:
        parser.add_argument(name, default="")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*")
    options = parser.parse_args()
    release = options.release
    binary, known = (release.binary, PARTS + RELEASE_PARTS) if release else (options.binary, PARTS)
    parts = options.parts or known
    if unknown := set(parts) - set(known):
        parser.error(f"unknown part {unknown.pop()}: expected one of {', '.join(known)}")
    checks = [(part, check) for part, check in STATIC.items() if part in parts]
    if release or set(parts) - set(STATIC):
        if not binary or os.geteuid() != 0:
            parser.error("all parts but `files` and `monitoring` need --binary, and root to create namespaces")
        runner = options.chaos_runner or binary.with_name("duolog-chaos")
        if not runner.exists():
            parser.error(f"{runner} does not exist: name the program with --chaos-runner")
        if not options.isolated:
            podman.keep_network()
            # No address, mount or process outlives these namespaces.
            unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
            os.execvp("unshare", [*unshare, *sys.orig_argv, "--isolated"])
        # The first process of a PID namespace ignores signals for which it has no handler.
        signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
        os.umask(0o022)
        prepare_outside()
        engine = podman.Podman()
        atexit.register(engine.close)
        engines = Engines(engine)
        atexit.register(engines.close)
        debian = options.base_image or (artifacts.DEBIAN_IMAGE if options.pull else None)
        ubuntu = options.ubuntu_image or (artifacts.UBUNTU_IMAGE if options.pull else None)
        if not passes("build", lambda _: release.build(engine, debian, options.source) if release else engine.build_from_programs(binary, runner)):
            return 1
        checks += [(name, check) for part, name, check in release_checks(engine, release, debian, ubuntu) if part in parts]
    for part, name, kind, cluster in CLUSTERS:
        if part in parts:
            checks.append((name, partial(run_cluster, engines, kind, binary, runner, cluster)))
    results = [passes(name, check) for name, check in checks]
    print(f"{results.count(True)} passed, {results.count(False)} failed, {results.count(None)} not run")
    return 1 if False in results else 0


if __name__ == "__main__":
    sys.exit(main())
