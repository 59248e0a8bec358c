"""Kubernetes' real control plane, in the check's network namespace. A guest's kubelet or substitutes/kubelet.py runs its pods."""

import json
import os
import secrets
import ssl
import urllib.request

from tools import attempt, failure, run, serving, wait_while

SERVICE_NETWORK = "198.19.0.0/24"
NAMESPACE = "streams"
ZONE_LABEL = "topology.kubernetes.io/zone"
# Idle machines send no heartbeats, and an emulated one may miss them. So the controller that would evict their pods is absent.
CONTROLLERS = "statefulset,job,serviceaccount,garbagecollector,endpointslice,disruption,persistentvolume-binder,pvc-protection"
VOLUMES = [f"volume-{number}" for number in range(12)]


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def resource(kind, name, version="v1", labels=None, **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": labels}, **fields}


def create(*items):
    kubectl("create", "--validate=false", "--filename=-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def storage(source):
    """`source` returns a volume's location. A released volume is never bound again, so a new claim gets an empty directory."""
    yield resource("StorageClass", "local", "storage.k8s.io/v1", provisioner="kubernetes.io/no-provisioner", allowVolumeExpansion=True)
    spec = {"storageClassName": "local", "capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce", "ReadWriteMany"]}
    for name in VOLUMES:
        yield resource("PersistentVolume", name, spec=spec | source(name))


class ControlPlane:
    """It runs until `stack` is closed. Meanwhile, KUBECONFIG leads to it."""

    def __init__(self, stack, directory, address="127.0.0.1"):
        self.directory, self.token = directory / "kubernetes", secrets.token_hex(24)
        self.directory.mkdir()
        self.server = f"https://{address}:6443"
        names = ["config", "tokens.csv", "apiserver.crt", "accounts.key"]
        config, tokens, certificate, key = (self.directory / name for name in names)
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", key)
        entries = {
            "cluster": {"server": self.server, "certificate-authority": str(certificate)},
            "user": {"token": self.token},
            "context": {"cluster": "check", "user": "check", "namespace": NAMESPACE},
        }
        lists = {f"{kind}s": [{"name": "check", kind: entry}] for kind, entry in entries.items()}
        config.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "check"} | lists))
        self.config = config
        self.variables = {"KUBECONFIG": str(config), "KUBECACHEDIR": str(self.directory / "cache")}
        os.environ.update(self.variables)

        def serve(*command):
            stack.enter_context(serving(self.directory, *command))

        serve("etcd", f"--data-dir={self.directory}/etcd")
        serve(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={address}",
            "--advertise-address=192.0.2.1",
            f"--service-cluster-ip-range={SERVICE_NETWORK}",
            "--kubelet-preferred-address-types=InternalIP",
            "--feature-gates=PodTopologyLabelsAdmission=true",
            f"--cert-dir={self.directory}",
            f"--token-auth-file={tokens}",
            f"--service-account-issuer={self.server}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        wait_while(lambda: failure(attempt("kubectl", "get", "--raw=/readyz")), 300)
        self.context = ssl.create_default_context(cafile=certificate)
        options = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
        serve("kube-controller-manager", *options, f"--controllers={CONTROLLERS}")
        serve("kube-scheduler", *options)
        create(resource("Namespace", NAMESPACE, labels={"pod-security.kubernetes.io/enforce": "restricted"}))

    def add_idle_machines(self):
        """Adds machines without a kubelet, and volumes on the host."""
        create(*self._machines(), *storage(lambda name: {"hostPath": {"path": str(self.directory / name)}}))
        kubectl("taint", "nodes", "--all", "node.kubernetes.io/not-ready-")

    def _machines(self):
        """Without a spread constraint, the scheduler would put three pods into zone 0."""
        for number, zone in enumerate([0, 0, 0, 1, 2]):
            name = f"machine-{number}"
            labels = {"kubernetes.io/hostname": name, ZONE_LABEL: f"zone-{zone}"}
            spec = {"taints": [{"key": "costly", "effect": "PreferNoSchedule"}] if zone else []}
            yield resource("Node", name, labels=labels, spec=spec, status={"capacity": {"cpu": 8, "memory": "32Gi", "pods": 10}})

    def request(self, path, method="GET", body=None, api="api/v1"):
        """Calls an API in the namespace. Polling with kubectl would take too much CPU time."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        url, data = f"{self.server}/{api}/namespaces/{NAMESPACE}/{path}", body and json.dumps(body).encode()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.context))
        with opener.open(urllib.request.Request(url, data, headers, method=method), timeout=120) as response:
            return json.load(response)
