"""Checks the deployment files with their own tools and schemas."""

import json

from tools import DEPLOY, attempt, compose_config, compose_project, expect, helm, helm_objects, expect_failure, run, succeeded

# The oldest version that the chart allows, and the newest.
KUBERNETES_VERSIONS = ["1.28", "1.37"]

SECRET = {"tls": {"existingSecret": "tls"}}
PLAINTEXT = {"plaintext": True, "auth": {}}
PEERS = [{"namespaceSelector": {"matchLabels": {"a": "b"}}}]
TOPICS = {"topics": [{"name": "a", "partitions": 2, "durability": "sync/async", "config": {"retention.ms": 86_400_000_000}}, {"name": "b"}]}
VALID_VALUES = [
    SECRET,
    SECRET | TOPICS,
    PLAINTEXT | TOPICS,
    PLAINTEXT | {"serviceMonitor": {"enabled": True}},
    SECRET | {"networkPolicy": {"enabled": False}, "serviceAccount": {"create": False}, "topologySpreadConstraints": []},
    SECRET | {"maintenance": True, "replicas": 1, "bucket": {"existingClaim": "bucket"}},
    {
        "tls": {"certManager": {"enabled": True}},
        "external": {"enabled": True, "host": "192.0.2.1", "remoting": True},
        "serviceMonitor": {"enabled": True},
        "prometheusRule": {"enabled": True, "runbookUrl": "https://example.com/runbook", "labels": {"a": "b"}},
        "grafanaDashboard": {"enabled": True},
        "config": {"auth.public_metrics": True, "broker_groups": 33},
    },
    {
        "image": {"repository": "registry.example/duolog", "tag": "1", "pullSecrets": ["pull"]},
        "replicas": 12,
        "config": {"broker_groups": 11},
        "rackLabel": "topology.kubernetes.io/zone",
        "extraEnv": [{"name": "RUST_LOG", "value": "debug"}],
        "tls": {"certManager": {"enabled": True, "issuerRef": {"kind": "ClusterIssuer", "name": "ca"}}},
        "external": {
            "enabled": True,
            "type": "LoadBalancer",
            "host": "example.com",
            "remoting": True,
            "http": True,
            "annotations": {"a": "b"},
            "loadBalancerSourceRanges": ["192.0.2.0/24"],
        },
        "persistence": {"storageClass": "fast"},
        "bucket": {"url": "s3://b", "options": {"region": "r", "allow_http": True}, "existingSecret": "s3", "restore": "c"},
        "serviceAccount": {"name": "brokers", "annotations": {"a": "b"}},
        "ingress": {"enabled": True, "className": "c", "host": "console.example", "annotations": {"a": "b"}},
        "networkPolicy": {"clientsFrom": PEERS, "httpFrom": PEERS, "extraRules": [{"ports": [{"port": 9100}]}]},
        "serviceMonitor": {"enabled": True, "credentialsSecret": "prometheus", "labels": {"a": "b"}},
        "antiAffinity": "preferred",
        "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]},
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "brokers", "operator": "Exists"}],
        "priorityClassName": "high",
        "podAnnotations": {"a": "b"},
        "podLabels": {"a": "b"},
    },
]
INVALID_VALUES = [
    ({}, "tls.existingSecret"),
    (SECRET | {"auth": {}}, "auth.existingSecret"),
    (SECRET | PLAINTEXT, "turns both off"),
    (PLAINTEXT | {"external": {"enabled": True, "host": "h"}}, "open cluster"),
    (PLAINTEXT | {"ingress": {"enabled": True, "host": "h"}}, "open cluster"),
    (SECRET | {"ingress": {"enabled": True}}, "ingress.host"),
    (SECRET | {"extraContainers": [{"name": "sidecar"}]}, "image"),
    (SECRET | {"topics": [{"name": "it's"}]}, "pattern"),
    (SECRET | {"replica": 3}, "replica"),
    (SECRET | {"external": {"enabled": True, "host": "h"}, "replicas": 11}, "room for 10 pods"),
    (SECRET | {"external": {"enabled": True}}, "external.host"),
    (SECRET | {"external": {"nodePorts": {"kafka": 30092}}}, "multipleOf"),
    (SECRET | {"serviceMonitor": {"enabled": True}}, "credentialsSecret"),
    (SECRET | {"bucket": {"url": "s3://b", "existingClaim": "bucket"}}, "one bucket"),
    (SECRET | {"bucket": {"url": "file:///var/lib/duolog/bucket"}}, "pattern"),
]


def check(directory):
    run("hadolint", DEPLOY / "Dockerfile", DEPLOY / "haproxy/Dockerfile")
    run("shellcheck", *DEPLOY.glob("**/*.sh"))
    print("  hadolint, shellcheck")
    check_unit(directory)
    print("  systemd-analyze verify")
    check_compose(directory)
    print("  docker compose config")
    check_chart()
    check_network_policy()
    print(f"  helm lint, helm template, and the schemas of Kubernetes {' and '.join(KUBERNETES_VERSIONS)}")


def check_unit(directory):
    # The program must exist, but is not run.
    unit = directory / "duolog.service"
    unit.write_text((DEPLOY / unit.name).read_text().replace("=/usr/local/bin/duolog ", "=/bin/true "))
    result = attempt("systemd-analyze", "verify", unit)
    # An unknown key is only a warning.
    expect(unit.name not in succeeded(result) + result.stderr, result.stderr)


def check_compose(directory):
    project = compose_project(directory)
    expect_failure(compose_config(project / "compose.yaml"), "run ./setup.sh")
    run(project / "setup.sh")
    expect_failure(attempt(project / "setup.sh"), "exists")
    expect((project / ".env").stat().st_mode & 0o077 == 0, "other users can read .env")
    for files in [["compose.yaml"], ["compose.yaml", "haproxy.yaml"], ["dev.yaml"]]:
        services = json.loads(succeeded(compose_config(*(project / file for file in files))))["services"].values()
        addresses = {port["host_ip"] for service in services for port in service.get("ports", [])}
        expect(addresses == {"127.0.0.1"}, f"{files} publish ports on {addresses} by default")


def check_chart():
    for values in VALID_VALUES:
        succeeded(helm("lint", values))
        for found in helm_objects(values):
            validate(found)
    for values, reason in INVALID_VALUES:
        expect_failure(helm("template", values), reason)

    def pod(values):
        return next(found for found in helm_objects(values) if found["kind"] == "StatefulSet")["spec"]["template"]

    base = SECRET | {"external": {"enabled": True, "host": "h", "remoting": True}}
    for change in [{"replicas": 1}, {"replicas": 6}, {"config": {"broker_groups": 13}}, {"bucket": {"restore": "c"}}]:
        expect(pod(base) == pod(base | change), f"{change} would restart all pods")
    [container] = pod(VALID_VALUES[-1])["spec"]["containers"]
    options = {"name": "DUOLOG_BUCKET_OPTIONS", "value": "allow_http=true,region=r"}
    expect(options in container["env"], f"the pod lacks the bucket's options: {container['env']}")
    expect({"secretRef": {"name": "s3"}} in container["envFrom"], "the pod lacks the bucket's credentials")
    [container] = pod(SECRET | {"config": {"listeners.0.name": "own"}})["spec"]["containers"]
    expect({"name": "DUOLOG_LISTENERS_1_NAME", "value": "balanced"} in container["env"], "the chart replaces a listener in `config`")
    sidecar = SECRET | {"extraContainers": [{"name": "sidecar", "image": "i"}]}
    for values, is_shared in [(SECRET, True), (sidecar, False), (sidecar | {"shareProcessNamespace": True}, True)]:
        expect(pod(values)["spec"]["shareProcessNamespace"] == is_shared, f"shareProcessNamespace is not {is_shared} with {values}")
    # kubelet.py ignores these two settings.
    expect(not pod(SECRET)["spec"]["enableServiceLinks"], "Kubernetes would add DUOLOG_ variables")
    [headless] = [found["spec"] for found in helm_objects(SECRET) if found["metadata"]["name"] == "duolog-headless"]
    expect(headless["publishNotReadyAddresses"], "the pods could not resolve each other before they are ready")


def check_network_policy():
    """No part enforces the policy, so it is compared with the Services. None stands for every source."""
    for values, clients in [(SECRET, None), (PLAINTEXT, [{"podSelector": {}}]), (VALID_VALUES[-1], PEERS)]:
        objects = helm_objects(values)
        [policy] = [found["spec"] for found in objects if found["kind"] == "NetworkPolicy"]
        nodes, *rules = policy["ingress"]
        expect(nodes == {"from": [{"podSelector": policy["podSelector"]}]}, f"the rule for the nodes is {nodes}")
        sources = {port["port"]: rule.get("from") for rule in rules for port in rule["ports"]}
        [pod] = [found["spec"]["template"]["spec"] for found in objects if found["kind"] == "StatefulSet"]
        numbers = {port["name"]: port["containerPort"] for port in pod["containers"][0]["ports"]}
        for service in (found["spec"] for found in objects if found["kind"] == "Service"):
            for port in service["ports"]:
                number, expected = numbers.get(port["targetPort"], port["targetPort"]), None if "type" in service else clients
                allowed = sources.get(number, "nodes")
                expect(allowed == ("nodes" if number == 7070 else expected), f"port {number} is open to {allowed}")


def validate(found):
    # These imports take seconds, which the other parts need not wait for.
    import kubernetes_validate
    from cloudcoil.models.cert_manager.v1 import Certificate, Issuer
    from cloudcoil.models.prometheus_operator.v1 import PrometheusRule, ServiceMonitor

    models = {model.__name__: model for model in [Certificate, Issuer, PrometheusRule, ServiceMonitor]}
    if model := models.get(found["kind"]):
        known = model.model_validate(found).model_dump(mode="json", by_alias=True, exclude_unset=True)
        expect(known["spec"] == found["spec"], f"{found['kind']} has unknown fields: {found['spec']}")
    else:
        for version in KUBERNETES_VERSIONS:
            kubernetes_validate.validate(found, version, strict=True)
