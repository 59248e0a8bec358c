"""Checks the alert rules and the dashboard's queries with promtool."""

import json
import re

import yaml

from tools import DEPLOY, expect, run

MONITORING = DEPLOY / "monitoring"


def check(directory):
    run("promtool", "check", "rules", "--lint-fatal", MONITORING / "alerts.yaml")
    run("promtool", "test", "rules", MONITORING / "alerts.test.yaml")
    tested = {test["name"] for test in load("alerts.test.yaml")["tests"]}
    alerts = [alert for group in load("alerts.yaml")["groups"] for alert in group["rules"]]
    for alert in alerts:
        expect(alert["alert"] in tested, f"alerts.test.yaml has no case named {alert['alert']}")
        check_runbook(alert)
    print(f"  promtool test rules: {len(alerts)} alerts, and their runbook links")
    print(f"  promtool check rules: {check_dashboard(directory)} queries of the dashboard")


def load(name):
    return yaml.safe_load((MONITORING / name).read_text())


def check_runbook(alert):
    path, anchor = alert["annotations"]["runbook_url"].split("#")
    runbook = (DEPLOY.parent / path).read_text()
    anchors = {heading.lower().replace(" ", "-") for heading in re.findall(r"^#+ (.+)", runbook, re.MULTILINE)}
    expect(anchor in anchors, f"{alert['alert']}: {path} has no heading for #{anchor}")
    expect(f"`{alert['alert']}`" in runbook, f"{path} does not list {alert['alert']}")


def check_dashboard(directory):
    """Parses each query as a recording rule, and returns their number."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    queries = [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel.get("targets", [])]
    rules = [{"record": f"query_{number}", "expr": query} for number, query in enumerate(queries)]
    path = directory / "dashboard.yaml"
    path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    run("promtool", "check", "rules", path)
    return len(queries)
