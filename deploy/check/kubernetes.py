"""Kubernetes with one machine: a guest with containerd, the kubelet and kube-proxy. The control plane and CoreDNS run on the host."""

import json
import os
import shutil
import tarfile
import tempfile
from pathlib import Path

from control_plane import SERVICE_NETWORK, VOLUMES, ZONE_LABEL, ControlPlane, create, kubectl, storage
from guest import ADDRESS, HOST_ADDRESS, WAIT_SECONDS_MAX, Guest
from podman import IMAGE
from tools import attempt, failure, run, serving, wait_while

MACHINE = "guest"
POD_NETWORK = "10.88.0.0/24"
PAUSE_IMAGE = "localhost/pause:local"
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
cni.bin_dir = "/usr/lib/cni"
"""
BRIDGE = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "ipam": {"type": "host-local", "subnet": POD_NETWORK}}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [HOST_ADDRESS],
    "clusterDomain": "cluster.local",
    "runtimeRequestTimeout": "10m",
    # Measuring the containers' files would take much of the emulated CPU.
    "localStorageCapacityIsolation": False,
}


class Kubernetes:
    """It runs until `stack` is closed. Meanwhile, the host resolves and reaches the pods and the Services."""

    def __init__(self, stack, podman):
        with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
            programs = {f"usr/local/bin/{name}": shutil.which(name) for name in ["kubelet", "kube-proxy"]}
            self.guest = Guest(stack, programs | {"images.tar": save_images(podman, Path(directory))})
        self.plane = ControlPlane(stack, self.guest.directory, HOST_ADDRESS)
        self.environment = os.environ.copy()
        for network in [POD_NETWORK, SERVICE_NETWORK]:
            run("ip", "route", "add", network, "via", ADDRESS)
        self._serve_names(stack)
        self.guest.write("/etc/containerd/config.toml", CONTAINERD)
        self.guest.write("/etc/cni/net.d/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [BRIDGE]}))
        self.guest.start_containerd()
        self.guest.run("ctr --namespace=k8s.io images import /images.tar")
        self._join()
        self._add_volumes()
        print(f"  the kubelet {kubectl('get', 'node', MACHINE, '--output=jsonpath={.status.nodeInfo.kubeletVersion}')} is ready")

    def _serve_names(self, stack):
        config, resolver = self.guest.directory / "Corefile", self.guest.directory / "resolv.conf"
        config.write_text(f". {{\nbind {HOST_ADDRESS}\nkubernetes cluster.local {{\nkubeconfig {self.plane.config} check\n}}\n}}\n")
        stack.enter_context(serving(self.guest.directory, "coredns", "-conf", config))
        resolver.write_text(f"nameserver {HOST_ADDRESS}\n")
        run("mount", "--bind", resolver, "/etc/resolv.conf")
        stack.callback(run, "umount", "--lazy", "/etc/resolv.conf")

    def _join(self):
        self.guest.write("/etc/kubeconfig", kubectl("config", "view", "--flatten"))
        self.guest.write("/etc/kubelet.json", json.dumps(KUBELET))
        self.guest.run("echo 1 > /proc/sys/net/ipv4/ip_forward")
        login = "--kubeconfig=/etc/kubeconfig"
        options = [f"--node-ip={ADDRESS}", f"--node-labels={ZONE_LABEL}=zone-0", "--housekeeping-interval=1m"]
        self.guest.serve("kubelet", login, "--config=/etc/kubelet.json", *options)
        wait_while(lambda: failure(attempt("kubectl", "wait", "--for=create", "--for=condition=Ready", f"node/{MACHINE}")), WAIT_SECONDS_MAX)
        self.guest.serve("kube-proxy", login)
        kubectl("taint", "node", MACHINE, "node.kubernetes.io/not-ready-")

    def _add_volumes(self):
        """Each is a directory of root, like a new file system. Unlike a hostPath, a local volume gets the pod's fsGroup."""
        self.guest.run("mkdir -p -m 700 " + " ".join(f"/volumes/{name}/lost+found" for name in VOLUMES))
        terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [MACHINE]}]}]
        create(*storage(lambda name: {"local": {"path": f"/volumes/{name}"}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}))

    def clear(self):
        """Removes the release, and all that it has used."""
        run("helm", "uninstall", "duolog", "--ignore-not-found", "--cascade=orphan")
        kubectl("delete", "jobs,pods", "--all", "--grace-period=0", "--force")
        self.guest.run("killall -q -KILL duolog || true")
        kubectl("delete", "pvc,secrets,controllerrevisions,endpointslices", "--all", timeout=WAIT_SECONDS_MAX)


def save_images(podman, directory):
    """Returns a file with IMAGE and PAUSE_IMAGE. Kubernetes' pause image is in a registry, so podman's pause program replaces it."""
    with tarfile.open(directory / "pause.tar", "w", dereference=True) as archive:
        archive.add(shutil.which("catatonit"), "pause")
    podman.run("import", '--change=ENTRYPOINT ["/pause", "-P"]', directory / "pause.tar", PAUSE_IMAGE)
    podman.run("save", "--multi-image-archive", "--output", directory / "images.tar", IMAGE, PAUSE_IMAGE)
    return directory / "images.tar"
