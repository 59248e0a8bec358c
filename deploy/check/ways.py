"""The deployment methods. Each class performs the operator's documented steps, and emulates the orchestrator.

A deployment has `ca`, `password`, `spec(ordinal)`, `data(ordinal)`, `addresses(protocol)` by ordinal,
`set_restore(cluster_id)`, and `unready(container)`, which returns the reason why the health check fails, if it does.
"""

import http.client
import json
import os
import re
import secrets
import shlex
import shutil
import ssl
import tomllib

from sandbox import Spec
from tools import DEPLOY, attempt, compose_config, compose_project, expect, failure, helm_objects, run, succeeded

ZONE_LABEL = "topology.kubernetes.io/zone"


class Deployment:
    def __init__(self, engine):
        self.engine, self.image, self.directory = engine, engine.image, engine.directory

    def issue(self, hosts):
        """Creates a CA and a node certificate on the operator's machine, and returns their directory."""
        duolog, directory = self.image.binary, self.directory / "certificates"
        directory.mkdir()
        run(duolog, "cert", "ca", "--dir", directory)
        run(duolog, "cert", "node", "node", "--dir", directory, *(f"--host={host}" for host in hosts))
        self.ca = directory / "ca.crt"
        return directory

    def data(self, ordinal):
        return self.directory / f"data-{ordinal}"

    def administer(self, container, *arguments):
        return container.attempt("duolog", *arguments)


def install(directory, owner, group, mode, files=(), file_mode=0):
    """Creates a directory if it is missing, with copies of `files`: pairs of a source and a name."""
    if not directory.exists():
        directory.mkdir(parents=True)
        copies = [(shutil.copy(source, directory / name), file_mode) for source, name in files]
        for path, path_mode in [(directory, mode), *copies]:
            os.chown(path, owner, group)
            os.chmod(path, path_mode)
    return directory


class Systemd(Deployment):
    def __init__(self, engine):
        super().__init__(engine)
        engine.names_are_public = True
        self.unit = dict(re.findall(r"^(\w+)=(.*)", (DEPLOY / "duolog.service").read_text(), re.MULTILINE))
        self.config = (DEPLOY / "node.toml").read_text()
        self.nodes = tomllib.loads(self.config)["nodes"]
        self.certificates = self.issue(node["host"] for node in self.nodes)
        self.password = secrets.token_hex(24)
        self.environment = {
            "DUOLOG_AUTH_INIT_USER": "admin",
            "DUOLOG_AUTH_INIT_USER_PASSWORD": self.password,
            "DUOLOG_AUTH_SECRETS_KEY": secrets.token_hex(24),
            "DUOLOG_BUCKET_URL": "file:///var/backups/duolog",
        }
        self.user = int(self.image.user.split(":")[0])

    def set_restore(self, cluster_id):
        self.environment["DUOLOG_BUCKET_RESTORE"] = cluster_id

    def spec(self, ordinal):
        etc = self.directory / f"etc-{ordinal}"
        files = [(self.certificates / name, name) for name in ["ca.crt", "node.crt", "node.key"]]
        install(etc / "tls", 0, self.user, 0o750, files, 0o640)
        (etc / "node.toml").write_text(self.config)
        state = install(self.data(ordinal), self.user, self.user, int(self.unit["StateDirectoryMode"], 8))
        bucket = install(self.directory / "bucket", self.user, self.user, 0o700)
        mounts = [
            (etc, "/etc/duolog", True),
            (state, f"/var/lib/{self.unit['StateDirectory']}", False),
            (bucket, self.unit["ReadWritePaths"].lstrip("-"), False),
        ]
        host, command = self.nodes[ordinal]["host"], shlex.split(self.unit["ExecStart"])
        grace = int(self.unit["TimeoutStopSec"])
        return Spec(host.split(".")[0], command, self.environment, self.image.user, mounts, host, grace_seconds=grace)

    def addresses(self, protocol):
        return [(node["host"], node[f"{protocol}_port"]) for node in self.nodes]

    def unready(self, container):
        return failure(container.attempt("duolog", "ready", *container.spec.command[2:]))

    def administer(self, container, *arguments):
        """Runs the command on the operator's machine."""
        options = ["--profile=none", f"--tls-ca={self.ca}", "--username=admin", f"--password={self.password}"]
        return attempt(self.image.binary, *arguments, "-b", f"{container.spec.dns_name}:8090", *options)


class Compose(Deployment):
    def __init__(self, engine):
        super().__init__(engine)
        self.project = compose_project(self.directory)
        run(self.project / "setup.sh")
        self.password = re.search(r"^ADMIN_PASSWORD=(.*)", (self.project / ".env").read_text(), re.MULTILINE)[1]
        self.render()
        self.ca = self.directory / "tls/ca.crt"

    def set_restore(self, cluster_id):
        with (self.project / ".env").open("a") as variables:
            print(f"BUCKET_RESTORE={cluster_id}", file=variables)
        self.render()

    def render(self):
        self.services = json.loads(succeeded(compose_config(self.project)))["services"]

    def spec(self, ordinal):
        name = f"duolog-{ordinal}"
        # Every `docker compose up` runs them again.
        for dependency in self.services[name]["depends_on"]:
            self.engine.run_once(self._spec(dependency))
        return self._spec(name)

    def _spec(self, name):
        service, image = self.services[name], self.image
        mounts = []
        for volume in service["volumes"]:
            directory = self.directory / volume["source"]
            if not directory.exists():
                run("cp", "--archive", image.root / volume["target"][1:], directory)
            mounts.append((directory, volume["target"], volume.get("read_only", False)))
        command = (service.get("entrypoint") or image.entry_point) + (service.get("command") or image.arguments)
        ports = {(port["host_ip"], int(port["published"])): port["target"] for port in service.get("ports", [])}
        minutes, seconds = re.fullmatch(r"(?:(\d+)m)?(\d+)s", service.get("stop_grace_period", "10s")).groups("0")
        environment = image.environment | service.get("environment", {})
        hostname, grace = service.get("hostname", "anonymous"), int(minutes) * 60 + int(seconds)
        return Spec(hostname, command, environment, image.user, mounts, name, ports, grace_seconds=grace)

    def addresses(self, protocol):
        first = {"kafka": 9092, "rocketmq": 8081, "remoting": 9876, "http": 8090}[protocol]
        return [("127.0.0.1", first + 100 * ordinal) for ordinal in range(3)]

    def unready(self, container):
        return failure(container.attempt(*self.image.health_check))


class Helm(Deployment):
    """cert-manager is not run: `duolog cert` issues the certificate that the chart requests."""

    def __init__(self, engine, service_type):
        super().__init__(engine)
        self.values = {
            "tls": {"certManager": {"enabled": True}},
            "external": {"enabled": True, "type": service_type, "host": "brokers.example", "remoting": True},
            "config": {"log.segment_size_bytes": 64 << 20},
            "rackLabel": ZONE_LABEL,
            "bucket": {"existingClaim": "bucket"},
        }
        self.set_replicas(3)
        request = self.find("Certificate", "duolog")["spec"]
        issued = self.issue([name for name in request["dnsNames"] if name != request["commonName"]] + request["ipAddresses"])
        files = [(issued / "ca.crt", "ca.crt"), (issued / "node.crt", "tls.crt"), (issued / "node.key", "tls.key")]
        self.password = secrets.token_hex(24)
        auth = {"admin-password": self.password, "secrets-key": secrets.token_hex(24)}
        self.secrets = {request["secretName"]: files, "auth": auth}

    def set_restore(self, cluster_id):
        self.values["bucket"]["restore"] = cluster_id
        self.render()

    def set_replicas(self, replicas):
        self.values["replicas"] = replicas
        self.render()

    def render(self):
        # The check also stops the last pods of a cluster.
        self.objects = helm_objects(self.values | {"stopWaitSeconds": 1})
        self.set = self.find("StatefulSet", "duolog")["spec"]
        self.pod = self.set["template"]["spec"]
        [self.container] = self.pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        headless = self.find("Service", self.set["serviceName"])["spec"]
        # The sandbox assumes these three settings.
        expect(self.set["podManagementPolicy"] == "Parallel", "the first pod would wait for the others forever")
        expect(headless["publishNotReadyAddresses"], "the pods could not resolve each other before they are ready")
        expect(not self.pod["enableServiceLinks"], "Kubernetes would add DUOLOG_ variables")

    def find(self, kind, name):
        return next(found for found in self.objects if (found["kind"], found["metadata"]["name"]) == (kind, name))

    def labels(self, ordinal):
        own = {"statefulset.kubernetes.io/pod-name": f"duolog-{ordinal}", "apps.kubernetes.io/pod-index": str(ordinal)}
        return self.set["template"]["metadata"]["labels"] | own | {ZONE_LABEL: f"zone-{ordinal % 3}"}

    def spec(self, ordinal):
        name, security = f"duolog-{ordinal}", self.pod["securityContext"]
        ports = {}
        for host, address, port, target in self.published(ordinal).values():
            self.engine.outside_names[host] = address
            ports[address, port] = target
        return Spec(
            name,
            self.container.get("command") or self.image.entry_point + self.image.arguments,
            self.image.environment | self.environment(ordinal),
            f"{security['runAsUser']}:{security['runAsGroup']}:{security['fsGroup']}",
            [self.mount(ordinal, mount, security["fsGroup"]) for mount in self.container["volumeMounts"]],
            f"{name}.{self.set['serviceName']}.streams.svc.cluster.local",
            ports,
            self.container["lifecycle"]["preStop"]["exec"]["command"],
            self.pod["terminationGracePeriodSeconds"],
        )

    def environment(self, ordinal):
        fields = {f"metadata.labels['{name}']": value for name, value in self.labels(ordinal).items()}
        fields["metadata.name"] = f"duolog-{ordinal}"
        variables = {}
        for source in self.container["envFrom"]:
            variables |= self.find("ConfigMap", source["configMapRef"]["name"])["data"]
        for variable in self.container["env"]:
            name, source = variable["name"], variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                if secret["key"] in self.secrets[secret["name"]] or not secret.get("optional"):
                    variables[name] = self.secrets[secret["name"]][secret["key"]]
            elif source:
                variables[name] = fields[source["fieldRef"]["fieldPath"]]
            else:
                # As in Kubernetes, only earlier variables are known.
                variables[name] = re.sub(r"\$\((\w+)\)", lambda known: variables[known[1]], variable["value"])
        return variables

    def mount(self, ordinal, mount, group):
        """Volumes belong to root and to fsGroup."""
        volume = next((volume for volume in self.pod["volumes"] if volume["name"] == mount["name"]), {})
        if source := volume.get("configMap"):
            directory = install(self.directory / source["name"], 0, group, 0o755)
            for key, value in self.find("ConfigMap", source["name"])["data"].items():
                (directory / key).write_text(value)
        elif claim := volume.get("persistentVolumeClaim"):
            directory = install(self.directory / claim["claimName"], 0, group, 0o2775)
        elif volume:
            name, mode = volume["secret"]["secretName"], volume["secret"]["defaultMode"]
            directory = install(self.directory / name, 0, group, 0o755, self.secrets[name], mode)
        else:
            directory = install(self.data(ordinal), 0, group, 0o2775)
            install(self.data(ordinal) / "lost+found", 0, 0, 0o700)
        return directory, mount["mountPath"], mount.get("readOnly", False)

    def published(self, ordinal):
        """The host name, address, port and container port of the Services that lead to a pod from outside, by port name."""
        found = {}
        for service in (service for service in self.objects if service["kind"] == "Service"):
            spec = service["spec"]
            for port in spec["ports"] if spec["selector"].items() <= self.labels(ordinal).items() else []:
                target = int(self.ports.get(port["targetPort"], port["targetPort"]))
                if spec.get("type") == "NodePort":
                    found[port["name"]] = (self.values["external"]["host"], "127.0.1.1", port["nodePort"], target)
                elif spec.get("type") == "LoadBalancer":
                    host = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]
                    found[port["name"]] = (host, f"127.0.2.{ordinal + 1}", port["port"], target)
        return found

    def addresses(self, protocol):
        published = [self.published(ordinal).get(protocol) for ordinal in range(self.values["replicas"])]
        return [(host, port) for host, _, port, _ in filter(None, published)]

    def unready(self, container):
        return "".join(self.probe(container, self.container[probe]["httpGet"]) for probe in ["livenessProbe", "readinessProbe"])

    def probe(self, container, request):
        """Like the kubelet, it does not verify the certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        address = (container.address, self.ports[request["port"]])
        if request.get("scheme") == "HTTPS":
            connection = http.client.HTTPSConnection(*address, timeout=3, context=context)
        else:
            connection = http.client.HTTPConnection(*address, timeout=3)
        try:
            connection.request("GET", request["path"])
            response = connection.getresponse()
            return "" if response.status == 200 else f"{response.status} {response.read().decode()}"
        except (OSError, http.client.HTTPException) as error:
            return repr(error)
        finally:
            connection.close()
