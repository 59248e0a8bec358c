"""Runs the commands and samples of every Markdown page. A page has its own shell, home directory and cluster on the default ports."""
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tomllib
from contextlib import suppress
from itertools import pairwise, takewhile
from pathlib import Path

import pages
from harness import KAFKA_SH, ROOT, brokers, install, options
from harness.results import Failure, record, recording_failure

REPOSITORY = ROOT.parents[1]
PAGE_LIMIT_S = 1200


def duolog(*arguments):
    return subprocess.run([options.binary, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)


def check_usage(text, has_placeholders=False):
    """Parses the `duolog` commands in a text. The parser stops at `--help`, so it does not notice a missing argument."""
    for command in re.findall(r"(?:^|[|&;(] *|-- |-u duolog )duolog (?=([a-z].*))", text.replace("\\\n", " "), re.M):
        # A build of the server alone lacks the program behind `duolog chaos`.
        if command.startswith("chaos") and not Path(options.binary).with_name("duolog-chaos").exists():
            continue
        words = shlex.shlex(command, posix=True, punctuation_chars=True)
        words.whitespace_split = True
        result = duolog(*takewhile(lambda word: not re.match(r"[|&;<>()…\[]|--$", word), words), "--help")
        if result.returncode and not ((has_placeholders or "$" in command) and re.search("invalid value|value is required", result.stderr)):
            raise Failure(f"duolog {command}: {result.stderr}")


def inline_toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {inline_toml(item)}" for key, item in value.items()) + "}"
    return "[" + ", ".join(map(inline_toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


def check_config(text):
    """A sample is a fragment, so deploy/node.toml completes it."""
    config, sample = tomllib.loads((REPOSITORY / "deploy/node.toml").read_text()), tomllib.loads(text)
    config["node_id"] = sample.get("node_id", 0)
    config["auth"] |= {"init_user": "admin", "init_user_password": "a long password", "secrets_key": "k" * 32}
    config["nodes"] = [config["nodes"][0] | node for node in sample.pop("nodes", [{"id": config["node_id"]}])]
    for key, value in sample.items():
        config[key] = config.get(key, {}) | value if isinstance(value, dict) else value
    text = "".join(f"{key} = {inline_toml(value)}\n" for key, value in config.items())
    Path("node.toml").write_text(text.replace("/etc/duolog/tls", os.path.abspath("certs")))
    if (result := duolog("config", "check", "node.toml")).returncode:
        raise Failure(result.stderr)


def shell_line(step):
    """The comment of a command may state how it ends."""
    if step.kind not in ("sh", "setup", "check"):
        return f"printf %s {shlex.quote(step.text)} > sample.{step.kind}"
    command, comment = re.fullmatch(r"(.*?)(?: +# ([^\n]*))?", step.text, re.S).groups("")
    if "unless --yes" in comment:
        command += " --yes"
    if "until Ctrl-C" in comment:
        command = f"interrupt {shlex.quote(command)}"
    return shlex.join(["step", str(step.line), step.kind, "1" if comment.startswith("fails") else "0", command])


def prerequisites(script):
    """Installs or starts what only some pages need. Returns the variables for shell.sh."""
    variables = {"PATH": os.pathsep.join([os.path.abspath("bin"), str(Path(sys.executable).parent), os.environ["PATH"]])}
    if "kafka-" in script:
        install.peer(KAFKA_SH)
    if "SOURCE_KAFKA" in script:
        brokers.start_peer(brokers.SOURCE_KAFKA)
        variables["SOURCE_KAFKA"] = brokers.address(brokers.SOURCE_KAFKA)
    if "run_lite_sample" in script:
        variables["CLASSPATH"] = f"{install.jars('clients')}/*"
    if "POSTGRESQL_URL" in script:
        sys.path.append(str(ROOT / "check-back"))
        import postgresql
        variables["PATH"] += f"{os.pathsep}{postgresql.start()}"
        variables["POSTGRESQL_URL"] = postgresql.url("postgres")
    return variables


def run_steps(page, steps):
    home = options.directory / page.replace("/", "-")
    home.mkdir()
    script = "\n".join([f". {shlex.quote(str(ROOT / 'docs/shell.sh'))}", "start_cluster", *map(shell_line, steps)])
    # The commands must not find the user's own clusters and profiles.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "DUOLOG_"))} | prerequisites(script)
    environment.setdefault("PEERS_DIR", Path.home() / ".cache/broker-peers")
    environment |= {"HOME": home, "TMPDIR": home, "PAGE": page, "REPOSITORY": REPOSITORY, "RESULTS": options.directory / "results"}
    shell = subprocess.Popen(["bash", "-c", script], cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=sys.stderr, process_group=0)
    try:
        if shell.wait(PAGE_LIMIT_S):
            raise Failure("the cluster did not start; see the log. The default ports of `duolog dev` must be free")
    finally:
        duolog("dev", "stop", "--data-dir", home / ".local/share/duolog/dev")
        brokers.run_peer_script(brokers.SOURCE_KAFKA, "stop")
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        subprocess.run(["rm", "-rf", *home.glob(".local/share/duolog/dev/node-*/data")], check=True)


def test(page):
    text, to_run = (REPOSITORY / page).read_text(), []
    for step, following in pairwise([*pages.steps(text), None]):
        with recording_failure(name := f"{page}:{step.line}"):
            if step.skip_reason:
                check_usage(step.text)
                record(f"SKIP {name}\n# {step.skip_reason}")
            elif step.kind == "toml":
                check_config(step.text)
                record(f"PASS {name}")
            elif step.kind in ("sh", "setup", "check") or following and following.kind == "check":
                to_run.append(step)
            else:
                raise Failure(f"nothing runs this {step.kind} block: add a mark `check` or `not run`")
    for span in set(pages.code_spans(text)):
        with recording_failure(page):
            check_usage(span, has_placeholders=True)
    if to_run:
        run_steps(page, to_run)


os.mkdir("bin")
os.symlink(options.binary, "bin/duolog")
for arguments in ("ca", "node node --host broker-0.example", "node node-0 --host broker-0.example"):
    duolog("cert", *arguments.split()).check_returncode()
listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
for path in sorted(subprocess.check_output(listing, cwd=REPOSITORY, text=True).splitlines()):
    if path.startswith(options.test or "") and (REPOSITORY / path).exists():
        with recording_failure(path):
            test(path)
