"""Uses the files of `make release` on a real node beside kube-scheduler. Only `make test-release` runs this.

They are in the home folder, with the wheel installed in `venv`, and the sources of the earlier release in `previous`.
"""

import asyncio
import json
import re
from functools import partial

import pytest

from testkit.node.callers import TEAM, marked, pod_with_port, start_controller, start_waiting_caller
from testkit.node.commands import PATIENCE, WAIT, eventually, sh, until_prints
from testkit.node.fixtures import node, release
from testkit.node.launch import VERSION
from testkit.node.notes import BERTH as OF_THE_CHECKOUT
from testkit.node.notes import follow_the_notes
from testkit.node.release import container_id, idle_pod
from testkit.node.routing import SMALL_JOB, until_pods
from testkit.paths import ROOT

__all__ = ["node", "release"]  # fixtures
pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(3 * PATIENCE)]
BERTH = f"cd ~; PATH=~/venv/bin {OF_THE_CHECKOUT}"
CHART = f"~/berth-{VERSION}.tgz"
VALUES = "--set kinds.pod.mode=schedule,acceptSharedNodes=true"
CONTROLLER_LOG = f"kubectl -n {TEAM} logs controller"
STATUS = f"kubectl -n {TEAM} get pod -o jsonpath={{.status.conditions}}"


async def until_running(*names):
    await sh(f"kubectl -n {TEAM} wait --for condition=Ready --timeout {PATIENCE}s pod {' '.join(names)}")


async def hold_during(release, change, port):
    """The example controller holds a Pod and a gang during the change, while rivals wait for their ports."""
    await follow_the_notes()
    await start_controller()
    held = [f"slow-{port + number}" for number in range(3)]
    for number, name in enumerate(held):
        await release.api.create(marked(pod_with_port(name, port + number, gang=f"slow-{port}" if number else "")))
    for number, name in enumerate(held):
        await until_prints(CONTROLLER_LOG, f"{name}: preparing")
        await release.api.create(pod_with_port(f"rival-{port + number}", port + number))
    await change()
    controller = await release.api.get("Pod", TEAM, "controller")
    await sh(f"ctr tasks kill --signal USR1 {container_id(controller)}")
    await until_running(*held)
    output = await sh(CONTROLLER_LOG)
    assert [output.count(f"{name}: preparing") for name in held] == [1, 1, 1], output
    await sh(f"kubectl -n {TEAM} delete pod/controller configmap/controller")


async def upgrade(release, *flags):
    """Replace both replicas. No replica of this version may log a warning, or a line that is not JSON."""
    old = await release.replicas()
    for name in old:
        await sh(f"kubectl -n berth logs --follow {name} > ~/{name}.log 2> /dev/null &")
    await sh(f"helm upgrade berth {CHART} -n berth --reset-then-reuse-values {' '.join(flags)} {WAIT}")
    await release.leader()
    new = await release.replicas()
    assert not old.keys() & new.keys()
    assert all(map(is_this_version, new.values()))
    logs = [f"cat ~/{name}.log" for name, replica in old.items() if is_this_version(replica)]
    for command in (*logs, *(f"kubectl -n berth logs {name}" for name in new)):
        lines = [json.loads(line) for line in (await sh(command)).splitlines()]
        assert lines[0]["version"] == VERSION
        assert [line for line in lines if line["level"] != "info"] == []


async def wait_during_upgrade(release, port):
    """A caller of the earlier release waits in line for a host port, and a later Pod waits for the same port.

    The port is freed as soon as the old leader has stopped leading, so it is free while the caller is reconnecting.
    """
    leader = await release.leader()
    await release.api.create(pod_with_port("blocker", port, terminationGracePeriodSeconds=0))
    await until_running("blocker")
    in_line = pod_with_port("in-line", port)
    in_line["metadata"]["labels"] = {"berth.dev/placed-by": "waiting-caller"}
    await release.api.create(in_line)
    await start_waiting_caller(leader["spec"]["containers"][0]["image"])
    await until_prints(f"{STATUS} in-line", "Unschedulable")
    await release.api.create(pod_with_port("latecomer", port))
    await until_prints(f"{STATUS} latecomer", "Unschedulable")

    async def has_stopped_leading():
        assert leader["metadata"]["name"] not in await sh("kubectl -n berth get lease berth")

    async def free_the_port():
        await eventually(has_stopped_leading)
        await sh(f"kubectl -n {TEAM} delete pod blocker")

    await asyncio.gather(upgrade(release), free_the_port())
    await until_prints(f"kubectl -n {TEAM} logs waiting-caller", "bound to")
    await until_running("in-line")
    assert "Unschedulable" in await sh(f"{STATUS} latecomer")


def is_this_version(replica):
    return replica["spec"]["containers"][0]["image"] == f"berth-server:{VERSION}"


async def test_the_wheel_explains_a_pod_without_a_server(release):
    spec = {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}]}
    status = {"allocatable": {"cpu": "64", "memory": "64Gi", "pods": "110"}}
    await release.api.send("POST", "/api/v1/nodes", {"metadata": {"name": "control"}, "spec": spec, "status": status})
    await release.api.create(idle_pod("default", "unfit", nodeSelector={"no": "such"}))
    assert "no Node has no=such" in await sh("cd ~; venv/bin/kubectl-berth why pod/unfit")


async def test_the_chart_and_the_image_place_a_gang(release):
    """These are the commands of "Try Berth on kind"."""
    page = (ROOT / "docs/tutorials/kind.md").read_text().replace("\\\n", "")
    install, apply, groups, why = re.findall(r"^(?:helm|kubectl) .+", page, re.MULTILINE)
    print(await sh(install.replace("charts/berth", CHART)))
    print(await follow_the_notes())
    commit = await sh("git rev-parse HEAD")
    assert (await sh(f"{BERTH} version")).count(f"built from {commit}") == 2
    await sh(f"sed '{SMALL_JOB}' examples/gangs/job.yaml > ~/job.yaml; {apply.replace('examples/gangs', '~')}")
    await until_pods("-l job-name=train", ["berth Running"] * 4)
    print(await until_prints(f"PATH=~/venv/bin:$PATH; {groups}; {why}", "Scheduled"))


async def test_held_pods_outlast_a_quiet_upgrade(release):
    await hold_during(release, partial(upgrade, release, "--set-string podLabels.round=2"), 9100)
    await sh(f"helm uninstall berth -n berth {WAIT}")
    await until_prints("kubectl get pods -n berth", "No resources found")


async def test_an_upgrade_from_the_earlier_release_loses_no_reservation_and_no_waiting_caller(release):
    await sh(f"helm install berth ~/previous/charts/berth -n berth {VALUES} {WAIT}")
    assert not any(map(is_this_version, (await release.replicas()).values()))
    await hold_during(release, partial(wait_during_upgrade, release, 9300), 9200)
