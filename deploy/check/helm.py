"""The procedures of helm/README.md, run by Helm and kubectl against a real control plane. The pods run in podman."""

import contextlib
import json
import secrets
import ssl

from cluster import RAFT_TIMEOUTS, TOPIC, Cluster
from control_plane import ZONE_LABEL, ControlPlane, create, kubectl, resource
from podman import IMAGE
from substitutes.kube_proxy import MACHINE_ADDRESS
from substitutes.kubelet import Kubelet
from tools import CHART, SUBSTITUTES, attempt, expect, expect_failure, fetch, helm_objects, run, serving, succeeded, wait_while

HOST = "brokers.example"
CONSOLE = "console.example"
RELEASE = "--selector=app.kubernetes.io/instance=duolog"


class Release(Cluster):
    machine_address = MACHINE_ADDRESS

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.connect_kubernetes()
        self.values = {
            "image": dict(zip(["repository", "tag"], IMAGE.split(":"))),
            "replicas": 3,
            "persistence": {"storageClass": "local"},
            "config": {"log.segment_size_bytes": 64 << 20},
            "extraEnv": [{"name": name, "value": value} for name, value in RAFT_TIMEOUTS.items()],
            # The check also stops the last pods of a cluster.
            "stopWaitSeconds": 10,
        }

    def connect_kubernetes(self):
        self.plane = ControlPlane(self.stack, self.directory)
        self.plane.add_idle_machines()
        self.kubelet = Kubelet(self.stack, self.plane, self.engine, self.hosts)

    def attempt(self, subcommand, *options):
        command = ["helm", subcommand, "duolog", CHART, "--values=-", "--timeout=10m", *options]
        return attempt(*command, input=json.dumps(self.values), timeout=700)

    def helm(self, *arguments):
        succeeded(self.attempt(*arguments))

    def duolog(self, *arguments):
        return self.engine.attempt("exec", "duolog-0-duolog", "duolog", *arguments)

    def identities(self):
        return {pod["metadata"]["uid"] for pod in self.plane.request("pods")["items"]}

    def check_pods(self):
        expect(not self.kubelet.problems, f"a pod failed: {self.kubelet.problems}")

    def await_health(self):
        kubectl("rollout", "status", "statefulset/duolog", timeout=900)
        self.check_pods()
        super().await_health()


class Secured(Release):
    client_host = MACHINE_ADDRESS

    def deploy(self):
        self.values |= {
            "auth": {"existingSecret": "auth"},
            "tls": {"existingSecret": "tls"},
            "external": {"enabled": True, "type": self.service_type, "host": HOST, "remoting": True, "http": bool(self.addresses("http"))},
            "rackLabel": ZONE_LABEL,
            "topologySpreadConstraints": [{"topologyKey": ZONE_LABEL, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
            "bucket": {"existingClaim": "bucket"},
        }
        # cert-manager is not run: `duolog cert` issues the certificate that the chart would request.
        objects = helm_objects(self.values | {"tls": {"certManager": {"enabled": True, "issuerRef": {"name": "ca"}}}})
        [request] = [found["spec"] for found in objects if found["kind"] == "Certificate"]
        issued = self.issue([name for name in request["dnsNames"] if name != request["commonName"]] + request["ipAddresses"])
        files = {"ca.crt": "ca.crt", "tls.crt": "node.crt", "tls.key": "node.key"}
        claim = {"storageClassName": "local", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        auth = {"admin-password": self.password, "admin-signing-secret": self.signing_secret, "secrets-key": secrets.token_hex(24)}
        create(
            resource("Secret", "tls", stringData={key: (issued / name).read_text() for key, name in files.items()}),
            resource("Secret", "auth", stringData=auth),
            resource("PersistentVolumeClaim", "bucket", spec=claim),
        )
        self.hosts.set(HOST, self.machine_address)
        self.helm("install", "--wait")

    @property
    def balancers(self):
        return [("duolog.streams.svc.cluster.local", 9876), *self.addresses("remoting")]

    @contextlib.contextmanager
    def dead_node(self):
        self.kubelet.restarts_containers = False
        self.engine.run("kill", "duolog-1-duolog")
        kubectl("wait", "--for=condition=Ready=false", "--timeout=2m", "pod/duolog-1")
        yield
        self.kubelet.restarts_containers = True


class LoadBalancers(Secured):
    service_type = "LoadBalancer"
    procedures = ["connect", "console", "grow", "balance"]

    def addresses(self, protocol):
        if protocol == "remoting":
            return [(f"duolog.{HOST}", 9876)]
        port = {"kafka": 9092, "rocketmq": 8081}.get(protocol)
        return [(f"duolog-{node}.{HOST}", port) for node in range(3) if port]

    def console(self):
        """Traefik serves the Ingress, and sends the requests of one login to the pods in turn."""
        certificate, key, config = (self.directory / name for name in ["console.crt", "console.key", "traefik.yaml"])
        subject = ["-subj", f"/CN={CONSOLE}", "-addext", f"subjectAltName=DNS:{CONSOLE}"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate)
        kubectl("create", "secret", "tls", "console", f"--cert={certificate}", f"--key={key}")
        annotations = {"traefik.ingress.kubernetes.io/service.serverstransport": "duolog@file"}
        self.values["ingress"] = {"enabled": True, "host": CONSOLE, "tlsSecret": "console", "serviceAnnotations": annotations}
        self.helm("upgrade")
        transport = {"serverName": "duolog-node", "rootCAs": [str(self.ca)]}
        config.write_text(json.dumps({"http": {"serversTransports": {"duolog": transport}}}))
        self.hosts.set(CONSOLE, "127.0.0.1")
        address = (CONSOLE, 443, ssl.create_default_context(cafile=certificate))
        options = ["--entrypoints.https.address=127.0.0.1:443", "--entrypoints.https.http.tls", "--providers.kubernetesingress"]
        with serving(self.directory, "traefik", *options, f"--providers.file.filename={config}"):
            wait_while(lambda: "<html" not in (text := fetch(*address, "/")[1]) and f"the Ingress serves no console: {text}")
            expect(fetch(*address, "/api/v1/topics")[0] == 401, "the API needs no login")
            headers = {"Content-Type": "application/json", "Origin": f"https://{CONSOLE}"}
            login = json.dumps({"username": "admin", "password": self.password})
            _, text, response = fetch(*address, "/api/v1/session", "POST", body=login, headers=headers)
            expect("Set-Cookie" in response, f"the login failed: {text}")
            for _ in range(3):
                text = fetch(*address, "/api/v1/topics", headers={"Cookie": response["Set-Cookie"].split(";")[0]})[1]
                expect(TOPIC in text, f"the API does not list the topic: {text}")

    def grow(self):
        """No storage driver runs, so only the claims change."""
        before = self.identities()
        self.values["persistence"]["size"] = "200Gi"
        expect_failure(self.attempt("upgrade"), "Forbidden")
        claims = kubectl("get", "pvc", RELEASE, "--output=name").split()
        expect(len(claims) == 3, f"the release's label selects {claims}")
        kubectl("patch", *claims, "--patch", '{"spec": {"resources": {"requests": {"storage": "200Gi"}}}}')
        kubectl("delete", "statefulset", "duolog", "--cascade=orphan")
        self.helm("upgrade", "--wait")
        self.await_health()
        expect(before == self.identities(), "growing the volumes restarted a pod")


class NodePorts(Secured):
    service_type = "NodePort"
    procedures = ["connect", "replace", "scale", "restore", "balance", "chaos"]

    def addresses(self, protocol):
        if protocol == "remoting":
            return [(HOST, 31000)]
        first = {"kafka": 30090, "rocketmq": 30080, "http": 30070}[protocol]
        return [(HOST, first + node) for node in range(self.values["replicas"])]

    def replace(self):
        def volume():
            return self.plane.request("persistentvolumeclaims/data-duolog-0")["spec"]["volumeName"]

        old = volume()
        kubectl("delete", "pvc", "data-duolog-0", "--wait=false")
        kubectl("delete", "pod", "duolog-0")
        self.await_health()
        expect(volume() != old, "the pod has its old volume")

    def scale(self):
        before = self.identities()
        self.values["replicas"] = 4
        self.helm("upgrade")
        self.await_health()
        self.administer("cluster", "balancer", "wait")
        nodes = json.loads(self.administer("cluster", "balancer", "status", "--output=json"))["nodes"]
        expect({node["rack"] for node in nodes} == {"zone-0", "zone-1", "zone-2"}, f"the pods are not spread: {nodes}")
        expect(nodes[3]["broker_groups"], f"node 3 has no replicas: {nodes}")
        self.administer("cluster", "remove-node", "--id", "3", "--yes")
        self.engine.run("wait", "duolog-3-duolog")
        self.values["replicas"] = 3
        self.helm("upgrade")
        kubectl("delete", "pvc", "data-duolog-3")
        expect(before == self.identities(), "scaling restarted a pod")

    def restore_from(self, backup):
        run("helm", "uninstall", "duolog")
        kubectl("delete", "pvc", RELEASE, timeout=600)
        self.helm("install", "--set=maintenance=true", "--wait")
        expect(backup in self.administer("backup", "list", "--config", "/dev/null"), f"backup {backup} is not listed")
        plan = json.loads(self.administer("backup", "restore", backup, "--output=json"))
        self.helm("upgrade", f"--set-string=bucket.restore={plan['cluster_id']}")
        kubectl("delete", "pod", RELEASE, timeout=600)

    def chaos(self):
        self.run_chaos("kubernetes", f"--set=KUBECTL={SUBSTITUTES}/kubectl.sh", **self.plane.variables)
