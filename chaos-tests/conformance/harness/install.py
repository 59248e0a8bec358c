"""The installers of the clients. Each returns the command that runs a program. Paths are relative to chaos-tests/conformance."""
import os
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

from . import ROOT

CACHE = Path(os.environ.get("DUOLOG_CLIENTS_DIR", Path.home() / ".cache/duolog/clients")).resolve()


def run(*command):
    subprocess.run(command, cwd=ROOT, stdout=sys.stderr, check=True)


def cached(name, manifest, download):
    """Returns a directory of the cache. Calls `download` with it, unless the manifest is unchanged since the last call."""
    directory, content = CACHE / name, (ROOT / manifest).read_text()
    marker = directory / ".manifest"
    if not marker.exists() or marker.read_text() != content:
        print(f"installing {directory}", flush=True)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        download(directory)
        marker.write_text(content)
    return directory


def python_environment(name="python", requirements="requirements.txt"):
    """Returns the directory of a virtual environment."""
    def download(directory):
        run(Path(sys.executable).resolve(), "-m", "venv", directory)
        run(directory / "bin/pip", "install", "-q", "-r", requirements)

    return cached(name, requirements, download)


def python_source(package):
    """Returns the directory with the source distribution of an installed package."""
    def download(directory):
        run(sys.executable, "-m", "pip", "download", "-q", "--no-deps", "--no-binary", package, "-d", directory, f"{package}=={version(package)}")
        run("tar", "-xzf", *directory.glob("*.tar.gz"), "-C", directory, "--strip-components=1")

    return cached(f"source-{package}", "requirements.txt", download)


def python(script):
    return [sys.executable, ROOT / script]


def jars(profiles):
    """Returns the directory with the dependencies of these profiles of pom.xml."""
    def download(directory):
        run("mvn", "-q", "-B", "-P", profiles, "dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={directory}")

    return cached(f"java-{profiles}", "pom.xml", download)


def java(profiles, sources, heap_mib=256):
    """Compiles the files that match `sources`, with these profiles of pom.xml. The caller appends the main class."""
    libraries, classes = jars(profiles) / "*", CACHE / "classes" / Path(sources.replace("../", "")).parent
    run("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", libraries, "-d", classes, *ROOT.glob(sources))
    # RocketMQ's clients write logs below the home directory, and Kafka Streams unpacks RocksDB into the temporary directory.
    return ["java", f"-Xmx{heap_mib}m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.home=.", "-Djava.io.tmpdir=.",
            "-Dorg.slf4j.simpleLogger.showDateTime=true", "-cp", f"{classes}:{libraries}"]


def node(script):
    def download(directory):
        shutil.copy(ROOT / "package.json", directory)
        run("npm", "install", "--prefix", directory, "--no-audit", "--no-fund")

    modules = cached("node", "package.json", download) / "node_modules"
    return ["env", f"NODE_PATH={modules}", "KAFKAJS_NO_PARTITIONER_WARNING=1", "node", ROOT / script]


def go(*sources):
    """Builds a program from a directory or from files."""
    program = CACHE / "go-programs" / Path(sources[0]).with_suffix("")
    run("go", "build", "-buildvcs=false", "-o", program, *(ROOT / source for source in sources))
    return [program]


def rust(directory):
    run("cargo", "build", "-q", "--locked", "--manifest-path", f"{directory}/Cargo.toml", "--target-dir", CACHE / "rust")
    return [CACHE / "rust/debug/client"]


def conda(name, packages):
    """Returns a directory with the packages of conda-forge that a file lists."""
    def download(directory):
        run(ROOT / "../../crates/tooling/install/conda-forge.sh", directory / "env", "--file", packages)

    return cached(name, packages, download) / "env"


def peer(script, *arguments):
    """Installs a real broker with its tools and clients."""
    run(script, "install")
    return [script, *arguments]
