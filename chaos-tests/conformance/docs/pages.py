"""Reads the samples and the marks of a Markdown page. CONTRIBUTING.md describes the marks."""
import re
import subprocess
import textwrap
from typing import NamedTuple

from harness.results import Failure

ELEMENT = re.compile(r"^ *```(?P<language>\w*)\n(?P<body>.*?)^ *```$"
                     r'|^ *<!-- (?P<mark>[a-z ]+?)(?: "(?P<subject>[^"\n]+)")?: (?P<value>[^\n]+) -->$', re.S | re.M)


class Step(NamedTuple):
    """`kind` is the language of a block, `setup` or `check`. A shell block has a step per command."""

    line: int
    kind: str
    text: str
    skip_reason: str | None = None


def commands(body):
    """Yields each complete command, after the number of its last line."""
    pending = ""
    for number, line in enumerate(body.splitlines(keepends=True), 1):
        if not pending and line.strip()[:1] in ("", "#"):
            continue
        pending += line
        if not line.endswith("\\\n") and not subprocess.run(["bash", "-n"], input=pending, text=True, capture_output=True).stderr:
            yield number, pending.rstrip()
            pending = ""
    if pending:
        raise Failure(f"invalid shell syntax: {pending}")


def steps(page):
    page_skips, skips, replacements = {}, {}, {}
    for element in ELEMENT.finditer(page):
        line = page.count("\n", 0, element.start()) + 1
        language, body, mark, subject, value = element.groups("")
        if mark in ("setup", "check"):
            yield Step(line, mark, value)
        elif mark == "replace":
            replacements[subject] = value
        elif mark == "not run":
            skips[subject] = value
        elif mark == "page not run":
            page_skips[subject] = value
        elif mark:
            raise Failure(f"line {line}: there is no mark `{mark}`; see CONTRIBUTING.md")
        elif language not in ("", "text"):
            if stale := [part for part in skips if part not in body]:
                raise Failure(f"line {line}: the block does not contain {stale[0]}; remove its mark")
            body = textwrap.dedent(body)
            for offset, text in commands(body) if language == "sh" else [(0, body)]:
                reason = next((reason for part, reason in (page_skips | skips).items() if part in text), None)
                for old, new in replacements.items():
                    text = text if reason else text.replace(old, new)
                yield Step(line + offset, language, text, reason)
            skips = {}


def code_spans(page):
    return re.findall(r"`([^`\n]+)`", ELEMENT.sub("", page))
