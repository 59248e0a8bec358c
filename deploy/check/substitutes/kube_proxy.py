"""A substitute for kube-proxy, cluster DNS and a cloud's load balancers. It serves only the check's own clients.

As kube-proxy does, it turns the control plane's EndpointSlices into iptables rules that choose a ready pod at random.
"""

from control_plane import NAMESPACE
from tools import run

# The Services' addresses are in this network.
NETWORK = "198.19.0.0/16"
# It is also the address of the check's clients.
MACHINE_ADDRESS = "198.19.1.1"
CHAIN = "SERVICES"


class KubeProxy:
    def __init__(self, stack, plane, hosts):
        self.plane, self.hosts, self.rules = plane, hosts, []
        for command, add, delete in [
            (f"ip address {{}} {MACHINE_ADDRESS}/32 dev lo", "add", "delete"),
            (f"ip route {{}} local {NETWORK} dev lo src {MACHINE_ADDRESS}", "add", "delete"),
            (f"iptables --table nat {{}} {CHAIN}", "--new-chain", "--delete-chain"),
            (f"iptables --table nat {{}} OUTPUT --jump {CHAIN}", "--insert", "--delete"),
        ]:
            run(*command.format(add).split())
            stack.callback(run, *command.format(delete).split())
        stack.callback(run, "iptables", "--table", "nat", "--flush", CHAIN)

    def update(self):
        slices = self.plane.request("endpointslices", api="apis/discovery.k8s.io/v1")["items"]
        services = [service for service in self.plane.request("services")["items"] if service["spec"]["clusterIP"] != "None"]
        rules = [rule for service in services for rule in self._rules(service, slices)]
        if rules != self.rules:
            run("iptables-restore", "--noflush", input="\n".join(["*nat", f":{CHAIN} -", *rules, "COMMIT\n"]))
            self.rules = rules

    def _rules(self, service, slices):
        metadata, spec = service["metadata"], service["spec"]
        self.hosts.set(f"{metadata['name']}.{NAMESPACE}.svc.cluster.local", spec["clusterIP"])
        if spec["type"] == "LoadBalancer":
            self.hosts.set(metadata["annotations"]["external-dns.alpha.kubernetes.io/hostname"], spec["clusterIP"])
        address, key = (MACHINE_ADDRESS, "nodePort") if spec["type"] == "NodePort" else (spec["clusterIP"], "port")
        slices = [each for each in slices if each["metadata"]["labels"]["kubernetes.io/service-name"] == metadata["name"]]
        for port in spec["ports"]:
            targets = [target for each in slices for target in ready_targets(each, port["name"])]
            for index, target in enumerate(targets):
                choice = f"-m statistic --mode random --probability {1 / (len(targets) - index)}"
                yield f"-A {CHAIN} -p tcp -d {address} --dport {port[key]} {choice} -j DNAT --to-destination {target}"


def ready_targets(endpoint_slice, port_name):
    ports = [port["port"] for port in endpoint_slice["ports"] or [] if port["name"] == port_name]
    addresses = [endpoint["addresses"][0] for endpoint in endpoint_slice["endpoints"] or [] if endpoint["conditions"]["ready"]]
    return [f"{address}:{port}" for address in addresses for port in ports]
