"""A substitute for the kubelet, for the procedures that are too slow in an emulated guest.

It runs every scheduled pod with `podman kube play`. It adds what podman 4.3 lacks: `$(VARIABLE)`, fsGroup, the mode of a Secret's
files, HTTP probes, and the preStop hook. It restarts a container only after SIGKILL, so that no crash is hidden.
"""

import base64
import copy
import json
import re
import ssl
import threading
import time
import traceback
from datetime import UTC, datetime

from cluster import expect_clean_stop
from control_plane import NAMESPACE
from substitutes.kube_proxy import KubeProxy
from tools import fetch, in_background, install

NETWORK = "pods"
KILLED = "exited 137"
# The kubelet does not verify certificates either.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


class Kubelet:
    def __init__(self, stack, plane, engine, hosts):
        self.plane, self.engine, self.hosts = plane, engine, hosts
        self.problems, self.threads, self.closed = [], {}, threading.Event()
        # podman builds its pause image with the first pod.
        self.playing = threading.Lock()
        engine.run("network", "create", NETWORK)
        self.proxy, self.restarts_containers = KubeProxy(stack, plane, hosts), True
        self._spawn("watch", self._watch)
        stack.callback(self._close)

    def _close(self):
        self.closed.set()
        for thread in list(self.threads.values()):
            thread.join()

    def _spawn(self, key, function, *arguments):
        def reporting():
            try:
                function(*arguments)
            except Exception as error:
                traceback.print_exc()
                self.problems.append(error)

        self.threads[key] = in_background(reporting)

    def _watch(self):
        while not self.closed.wait(1):
            self.proxy.update()
            for pod in self.plane.request("pods?fieldSelector=spec.nodeName!=")["items"]:
                if pod["metadata"]["uid"] not in self.threads:
                    self._spawn(pod["metadata"]["uid"], self._run, pod)

    def _run(self, pod):
        name, node, was_ready = pod["metadata"]["name"], pod["spec"]["containers"][0], None
        address = self._play(copy.deepcopy(pod))
        while "deletionTimestamp" not in self.plane.request(f"pods/{name}")["metadata"]:
            probes = [node[probe]["httpGet"] for probe in ["livenessProbe", "readinessProbe"] if probe in node]
            is_ready = all(responds(address, node, probe) for probe in probes)
            if is_ready != was_ready:
                ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": f"{datetime.now(UTC):%FT%TZ}"}
                status = {"phase": "Running", "podIP": address, "conditions": [ready]}
                self.plane.request(f"pods/{name}/status", "PATCH", {"status": status})
            elif not is_ready and self.restarts_containers:
                self._restart_if_killed(f"{name}-{node['name']}")
            was_ready = is_ready
            if self.closed.wait(3):
                return
        self._stop(pod)

    def _restart_if_killed(self, container):
        if self.engine.run("inspect", "--format={{.State.Status}} {{.State.ExitCode}}", container).strip() == KILLED:
            self.engine.run("start", container)

    def _stop(self, pod):
        name, node = pod["metadata"]["name"], pod["spec"]["containers"][0]
        container, deadline = f"{name}-{node['name']}", time.monotonic() + pod["spec"]["terminationGracePeriodSeconds"]
        # A pod in maintenance has no hook, and a removed node has exited.
        has_node = "lifecycle" in node and json.loads(self.engine.run("inspect", "--format={{.State.Running}}", container))
        if has_node:
            self.engine.run("exec", container, *node["lifecycle"]["preStop"]["exec"]["command"])
            self.engine.run("stop", f"--time={max(0, int(deadline - time.monotonic()))}", container)
            expect_clean_stop(self.engine, container)
        with self.playing:
            self.engine.run("pod", "rm", "--force", "--time=0", name)
        self.plane.request(f"pods/{name}?gracePeriodSeconds=0", "DELETE")

    def _play(self, pod):
        """Starts the pod, and returns its address."""
        name, spec = pod["metadata"]["name"], pod["spec"]
        directory = self.plane.directory / f"{name}.{pod['metadata']['resourceVersion']}"
        directory.mkdir()
        for container in spec["containers"]:
            container["env"] = [{"name": key, "value": value} for key, value in self._environment(pod, container).items()]
            for handled in ["envFrom", "livenessProbe", "ports"]:
                container.pop(handled, None)
        spec["volumes"] = [self._volume(volume, directory, spec["securityContext"]["fsGroup"]) for volume in spec["volumes"]]
        # podman stops a pod with its last container. In Kubernetes, the pod keeps its address.
        spec["containers"].append({"name": "idle", "image": spec["containers"][0]["image"], "command": ["sleep", "infinity"]})
        spec["restartPolicy"] = "Never"
        file = directory / "pod.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}))
        host = f"{spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc.cluster.local"
        with self.playing:
            self.engine.run("kube", "play", f"--network={NETWORK}:alias={host}", f"--log-opt=path={directory}/pod.log", file)
        [found] = json.loads(self.engine.run("inspect", f"{name}-{spec['containers'][0]['name']}"))
        address = found["NetworkSettings"]["Networks"][NETWORK]["IPAddress"]
        self.hosts.set(host, address)
        return address

    def _secret(self, name):
        return {key: base64.b64decode(value) for key, value in self.plane.request(f"secrets/{name}")["data"].items()}

    def _config_map(self, reference):
        return self.plane.request(f"configmaps/{reference['name']}")["data"]

    def _environment(self, pod, container):
        fields = {f"metadata.labels['{name}']": value for name, value in pod["metadata"]["labels"].items()}
        fields["metadata.name"] = pod["metadata"]["name"]
        variables = {}
        for source in container.get("envFrom", []):
            variables |= self._config_map(source["configMapRef"])
        for variable in container.get("env", []):
            name, source = variable["name"], variable.get("valueFrom", {})
            if reference := source.get("secretKeyRef"):
                secret = self._secret(reference["name"])
                if reference["key"] in secret or not reference.get("optional"):
                    variables[name] = secret[reference["key"]].decode()
            elif source:
                variables[name] = fields[source["fieldRef"]["fieldPath"]]
            else:
                # As in Kubernetes, only earlier variables are known.
                variables[name] = re.sub(r"\$\((\w+)\)", lambda known: variables[known[1]], variable.get("value", ""))
        return variables

    def _volume(self, volume, directory, group):
        """Volumes belong to root and to fsGroup."""
        path = directory / volume["name"]
        if source := volume.get("configMap"):
            files = {key: value.encode() for key, value in self._config_map(source).items()}
            install(path, 0, group, 0o755, files, source["defaultMode"])
        elif source := volume.get("secret"):
            install(path, 0, group, 0o755, self._secret(source["secretName"]), source["defaultMode"])
        elif source := volume.get("persistentVolumeClaim"):
            claim = self.plane.request(f"persistentvolumeclaims/{source['claimName']}")
            path = install(self.plane.directory / claim["spec"]["volumeName"], 0, group, 0o2775)
            install(path / "lost+found", 0, 0, 0o700)
        else:
            install(path, 0, group, 0o2777)
        return {"name": volume["name"], "hostPath": {"path": str(path)}}


def responds(address, container, probe):
    [port] = [port["containerPort"] for port in container["ports"] if port["name"] == probe["port"]]
    return fetch(address, port, UNVERIFIED if probe["scheme"] == "HTTPS" else None, probe["path"])[0] == 200
