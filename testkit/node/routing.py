"""Follows the page "Route all Pods to Berth" on the test node, beside kube-scheduler."""

import json
import re

from testkit.files import markdown
from testkit.node.commands import eventually, sh, until_prints
from testkit.node.daemons import PAUSE_IMAGE

QUICK = "--set replicaCount=1,preStopSleepSeconds=0"
SMALL_JOB = f"""s|"busybox.*"600"]|{PAUSE_IMAGE}|; s|cpu: "1"|cpu: 10m|"""
"""Edits the example of a gang. The node has no registry, and may have fewer than four cores."""
COLUMNS = "--no-headers -o custom-columns=:.spec.schedulerName,:.status.phase"


async def until_pods(which: str, want: list[str]) -> None:
    async def check() -> None:
        lines = (await sh(f"kubectl get pods {which} {COLUMNS}")).splitlines()
        assert sorted(" ".join(line.split()) for line in lines) == want

    await eventually(check)


async def route_all_pods_and_go_back() -> None:
    """Berth places unedited workloads, a system Pod starts without it, and the way back strands no Pod."""
    page = (markdown.ROOT / "docs/tasks/route-all-pods.md").read_text().replace("\\\n", "")
    install, probe, turn_off, _, waiting, uninstall, delete = re.findall(r"^\$ (.+)$", page, re.MULTILINE)
    await sh(f"kubectl create namespace shop; {install.replace('registry.example.com/', '')} {QUICK}")
    await until_prints(probe, "berth")

    await sh(f"sed '{SMALL_JOB}' examples/gangs/job.yaml | kubectl -n shop apply -f -")
    await sh(f"kubectl -n shop create deployment web --image {PAUSE_IMAGE}")
    await until_pods("-n shop", ["berth Running"] * 5)

    await sh("kubectl -n berth scale deploy/berth --replicas 0")
    await until_pods("-n berth", [])
    await sh("kubectl -n shop scale deploy/web --replicas 2")
    await sh(f"kubectl -n kube-system run needed --image {PAUSE_IMAGE}")
    await until_pods("-n kube-system needed", ["default-scheduler Running"])
    await until_prints(waiting, "web-")

    # This Pod fits only after Berth is gone, so the page's last step must rescue it.
    late = json.dumps({"spec": {"replicas": 1, "template": {"spec": {"nodeSelector": {"pool": "late"}}}}})
    await sh(f"kubectl -n shop create deployment late --image {PAUSE_IMAGE} --replicas 0")
    await sh(f"kubectl -n shop patch deploy/late -p '{late}'")
    await until_prints(waiting, "late-")

    await sh(f"kubectl -n berth scale deploy/berth --replicas 1; {turn_off}")
    await until_prints(probe, "default-scheduler")
    await until_pods("-n shop", ["berth Pending", *["berth Running"] * 6])
    await sh(f"{uninstall}; {delete}; kubectl label nodes --all pool=late")
    await until_pods("-n shop", [*["berth Running"] * 6, "default-scheduler Running"])
    assert not await sh("kubectl get mutatingadmissionpolicies,mutatingadmissionpolicybindings -o name")
    assert not await sh("kubectl -n berth get resourcequotas,jobs -o name")
