"""Starts a one-node Kubernetes: control plane, containerd, kubelet, kube-proxy, and DNS for Services.

It must run inside `isolation.run_isolated`, which also ends the containers. Run as a program, it opens a shell on the
node.
"""

import json
import os
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from testkit.cluster.binaries import find
from testkit.cluster.controllers import OWN_ACCOUNTS
from testkit.cluster.gates import workload_flags
from testkit.cluster.processes import CRDS, Cluster, Process, install
from testkit.node.binaries import program
from testkit.node.isolation import BRIDGE

FOLDER_VARIABLE: Final = "BERTH_NODE_FOLDER"
"""Names the folder that has the image archives and gets the logs. It is set only inside the namespaces."""
PAUSE_IMAGE: Final = "localhost/pause:1"
AUDIT_LOG: Final = "audit.jsonl"
_CONFIG: Final = Path(__file__).parent / "config"
_HOSTS: Final = Path("/run/hosts/services")


@dataclass
class Node:
    """The running node. Its kube-scheduler starts without leader election, which a busy machine could make it lose."""

    cluster: Cluster
    scheduler: Process
    start_scheduler: Callable[[], Process]
    """Starts a kube-scheduler that holds its Lease, as in a real cluster."""


@contextmanager
def running_node() -> Iterator[Node]:
    """Run the node with the images imported and the CRDs of kruntimes installed, and point KUBECONFIG at it."""
    assert FOLDER_VARIABLE in os.environ, "a kubelet must not run on the host: use make node"
    folder, binaries = Path(os.environ[FOLDER_VARIABLE]), find()
    assert binaries is not None
    cluster = Cluster(binaries, folder, flags=_apiserver_flags(folder), alone=False)
    os.environ["KUBECONFIG"] = str(cluster.kubeconfig())
    kubeconfig = f"--kubeconfig={os.environ['KUBECONFIG']}"
    with ExitStack() as stack:

        def start(path: Path | str, *flags: str) -> Process:
            process = Process(["/usr/bin/env", str(path), *flags], folder / f"{Path(path).name}.log")
            process.start()
            stack.callback(process.kill)
            return process

        _configure_network()
        containerd = start("containerd", f"--config={_CONFIG / 'containerd.toml'}")
        stack.callback(cluster.stop)
        cluster.start()
        containerd.wait_until(Path("/run/containerd/containerd.sock").exists)
        for archive in folder.glob("*.tar"):
            subprocess.run(["ctr", "images", "import", archive], check=True, stdout=subprocess.DEVNULL)
        alone = (kubeconfig, "--leader-elect=false", "--secure-port=0")
        start(program("kube-controller-manager"), *alone, *OWN_ACCOUNTS, f"--root-ca-file={cluster.certificate}")
        scheduler = start(str(binaries.scheduler), *alone)
        addresses = (f"--node-ip={BRIDGE.ip}", f"--cluster-dns={BRIDGE.ip}")
        kubelet = start(program("kubelet"), kubeconfig, f"--config={_CONFIG / 'kubelet.yaml'}", *addresses)
        # Leave the host's conntrack table size alone. Masquerading makes Services work without br_netfilter.
        start(program("kube-proxy"), kubeconfig, "--conntrack-max-per-core=0", "--masquerade-all", "--oom-score-adj=0")
        names = ("--no-resolv", "--no-hosts", "--local=/cluster.local/", f"--hostsdir={_HOSTS.parent}")
        start("dnsmasq", "--no-daemon", "--conf-file=/dev/null", *names)
        stack.enter_context(_publishing_services(cluster))
        for crd in sorted(CRDS.glob("*.yaml")):
            install(cluster, crd)
        kubelet.wait_until(lambda: _takes_pods(cluster))
        yield Node(cluster, scheduler, partial(start, str(binaries.scheduler), kubeconfig, "--secure-port=0"))


def _apiserver_flags(folder: Path) -> tuple[str, ...]:
    return (
        *workload_flags(),
        "--bind-address=0.0.0.0",
        f"--advertise-address={BRIDGE.ip}",
        "--kubelet-preferred-address-types=InternalIP",
        f"--audit-policy-file={_CONFIG / 'audit-policy.yaml'}",
        f"--audit-log-path={folder / AUDIT_LOG}",
    )


def _configure_network() -> None:
    ipam = {"type": "host-local", "subnet": str(BRIDGE.network)}
    bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "hairpinMode": True, "ipam": ipam}
    path = Path("/run/cni-config/pods.conflist")
    path.parent.mkdir()
    path.write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))
    _HOSTS.parent.mkdir()
    _HOSTS.touch()


def _takes_pods(cluster: Cluster) -> bool:
    """Whether the Node has lost its not-ready taint, and the default ServiceAccount exists."""
    nodes = cluster.call("GET", "/api/v1/nodes")["items"]
    accounts = cluster.call("GET", "/api/v1/namespaces/default/serviceaccounts")["items"]
    return bool(nodes and accounts) and not nodes[0]["spec"].get("taints")


@contextmanager
def _publishing_services(cluster: Cluster) -> Iterator[None]:
    """Keep the addresses of Services in the file that dnsmasq answers from. CoreDNS would need a registry."""
    stop = threading.Event()

    def publish() -> None:
        while not stop.wait(1):
            with suppress(OSError):  # the next round tries again
                hosts = "".join(f"{address} {name}.svc.cluster.local\n" for address, name in _addresses(cluster))
                if hosts != _HOSTS.read_text():
                    _HOSTS.write_text(hosts)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def _addresses(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield each address with its SERVICE.NAMESPACE. A headless Service has the addresses of its ready Pods."""
    for service in cluster.call("GET", "/api/v1/services")["items"]:
        if service["spec"].get("clusterIP", "None") != "None":
            yield service["spec"]["clusterIP"], "{name}.{namespace}".format(**service["metadata"])
    headless = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=service.kubernetes.io/headless"
    for endpoint_slice in cluster.call("GET", headless)["items"]:
        metadata = endpoint_slice["metadata"]
        name = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}"
        for endpoint in endpoint_slice["endpoints"] or ():
            if endpoint["conditions"]["ready"]:
                yield endpoint["addresses"][0], name


if __name__ == "__main__":
    with running_node():
        print("The node is ready, and is removed when you leave this shell. Try: helm install berth charts/berth")
        subprocess.run(["bash", "--norc"], env=os.environ | {"PS1": "node# "}, check=False)
