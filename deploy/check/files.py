"""Checks the deployment files with their own tools and schemas."""

import json
import re

from tools import DEPLOY, attempt, compose_config, compose_project, expect, helm, helm_objects, expect_failure, run, succeeded

# The oldest version that the chart allows, and the newest.
KUBERNETES_VERSIONS = ["1.28", "1.37"]

SECRET = {"tls": {"existingSecret": "tls"}}
PLAINTEXT = {"plaintext": True, "auth": {}}
PEERS = [{"namespaceSelector": {"matchLabels": {"a": "b"}}}]
TOPICS = {"topics": [{"name": "a", "partitions": 2, "durability": "sync/async", "config": {"retention.ms": 86_400_000_000}}, {"name": "b"}]}
DIGEST = "sha256:" + "0" * 64
PLATFORM = SECRET | TOPICS | {
    "enabled": True,
    "fullnameOverride": "brokers",
    "commonLabels": {"team": "a", "app.kubernetes.io/name": "other", "app.kubernetes.io/component": "other"},
    "image": {"repository": "duolog", "tag": "1", "digest": DIGEST},
    "ipFamilies": ["IPv6"],
    "openShift": True,
    "service": {"annotations": {"a": "bootstrap"}, "headlessAnnotations": {"a": "headless"}},
    "external": {"enabled": True, "host": "2001:db8::1", "bootstrap": True, "remoting": True, "http": True, "tlsSecret": "public"}
    | {"annotations": {"a": "all"}, "annotationsByService": {"1": {"a": "one"}, "shared": {"a": "shared"}}},
    "ingress": {"enabled": True, "host": "console.example"},
    "grafanaDashboard": {"enabled": True},
    "updateStrategy": {"rollingUpdate": {"partition": 2}},
    "podDisruptionBudget": {"maxUnavailable": 0, "unhealthyPodEvictionPolicy": "IfHealthyBudget"},
    "livenessProbe": {"failureThreshold": 12},
    "startupProbe": {"failureThreshold": 60},
    "dnsConfig": {"options": [{"name": "ndots", "value": "2"}]},
    "hostAliases": [{"ip": "2001:db8::2", "hostnames": ["bucket.example"]}],
    "schedulerName": "own",
    "runtimeClassName": "own",
    "statefulSetAnnotations": {"a": "b"},
}
VALID_VALUES = [
    SECRET,
    PLATFORM,
    SECRET | {"ipFamilies": ["IPv4", "IPv6"], "updateStrategy": {"type": "OnDelete"}, "podDisruptionBudget": {"enabled": False}},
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
            "bootstrap": True,
            "loadBalancerClass": "example.com/own",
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
    (SECRET | {"replicas": 2}, "two nodes lose their quorum"),
    (SECRET | {"podDisruptionBudget": {"maxUnavailable": 2}}, "maxUnavailable"),
    (SECRET | {"updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}}, "maxUnavailable"),
    (SECRET | {"readinessProbe": {"httpGet": {"path": "/live"}}}, "httpGet"),
    (SECRET | {"external": {"enabled": True, "host": "h:9092"}}, "pattern"),
    (SECRET | {"external": {"enabled": True, "type": "LoadBalancer", "host": "::1"}}, "to a domain"),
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
    check_platform_values()
    check_outage()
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
        expect(all(service["logging"]["options"]["max-size"] for service in services), f"a log of {files} has no size limit")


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


def by_name(values):
    return {(found["kind"], found["metadata"]["name"]): found for found in helm_objects(values)}


def check_platform_values():
    objects = by_name(PLATFORM)
    nodes = objects["StatefulSet", "brokers"]["spec"]
    pods = [nodes["template"], objects["Job", "brokers-topics"]["spec"]["template"]]
    for metadata in (found["metadata"] for found in [*objects.values(), *pods]):
        labels = metadata["labels"]
        expect(labels["team"] == "a" and labels["app.kubernetes.io/name"].startswith("duolog"), f"wrong labels: {metadata}")
        expect(metadata.get("name", "brokers").startswith("brokers"), f"fullnameOverride is ignored: {metadata}")
    for pod in (found["spec"] for found in pods):
        expect(pod["containers"][0]["image"] == f"duolog@{DIGEST}", f"the digest is ignored: {pod}")
        expect(pod["dnsConfig"] == PLATFORM["dnsConfig"], f"dnsConfig is ignored: {pod}")
        context = pod["securityContext"]
        expect(context["runAsNonRoot"] and not {"runAsUser", "runAsGroup", "fsGroup"} & set(context), f"OpenShift rejects {context}")
    expect(nodes["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}, f"{nodes['updateStrategy']}")

    [container] = pods[0]["spec"]["containers"]
    probes = [(container[name]["failureThreshold"], container[name]["httpGet"]["path"]) for name in ["startupProbe", "livenessProbe"]]
    expect(probes == [(60, "/live"), (12, "/live")] and container["livenessProbe"]["periodSeconds"] == 10, f"wrong probes: {container}")
    variables = {variable["name"]: variable.get("value") for variable in container["env"]}
    # The image's own listeners are IPv4, so each needs a variable.
    listeners = re.findall(r"(DUOLOG_LISTEN_\w+)=0.0.0.0:", (DEPLOY / "Dockerfile").read_text())
    addresses = [variables.get(name, "") for name in listeners + [name for name in variables if name.endswith("_ADDRESS")]]
    expect(len(addresses) == 10 and all(address.startswith("[::]:") for address in addresses), f"the nodes listen on {addresses}")
    expect(variables["DUOLOG_LISTENERS_1_ADVERTISED"] == "[2001:db8::1]:3009$(POD_INDEX)", f"wrong external address: {variables}")
    [mount] = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "external-tls"]
    certificates = [value for name, value in variables.items() if re.fullmatch(r"DUOLOG_LISTENERS_\d_CERTIFICATE_PATH", name)]
    expect(certificates == [f"{mount}/tls.crt"] * 4, f"the external listeners present {certificates}")

    services = {name.removeprefix("brokers"): found for (kind, name), found in objects.items() if kind == "Service"}
    expect(all(found["spec"]["ipFamilies"] == ["IPv6"] for found in services.values()), "a Service ignores ipFamilies")
    for name, expected in {"": "bootstrap", "-headless": "headless", "-0-external": "all", "-1-external": "one", "-external": "shared"}.items():
        expect(services[name]["metadata"]["annotations"] == {"a": expected}, f"wrong annotations: {services[name]['metadata']}")
    expect(services["-headless"]["metadata"]["labels"]["app.kubernetes.io/component"] == "headless", "Prometheus would find no pod")
    expect(services["-1-external"]["spec"]["selector"]["statefulset.kubernetes.io/pod-name"] == "brokers-1", "a Service lacks its pod")
    shared = services["-external"]["spec"]
    ports = {port["name"]: port["nodePort"] for port in shared["ports"]}
    expect(ports.items() >= {"kafka": 30060, "rocketmq": 30061, "https": 30062, "remoting": 31000}.items(), f"the shared ports are {ports}")
    expect(shared["selector"] == nodes["selector"]["matchLabels"], f"the bootstrap Service selects {shared['selector']}")


def check_outage():
    """Without a quorum, no pod is ready."""
    objects = by_name(SECRET | {"ingress": {"enabled": True, "host": "h"}})
    expect(objects["Service", "duolog-console"]["spec"]["publishNotReadyAddresses"], "the console would be unreachable")
    budget = objects["PodDisruptionBudget", "duolog"]["spec"]
    expect((budget["maxUnavailable"], budget["unhealthyPodEvictionPolicy"]) == (1, "AlwaysAllow"), f"a drain would hang: {budget}")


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
