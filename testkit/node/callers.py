"""The example controller and the sidecar example as Pods on the test node, and Pods for the controller to place."""

from typing import Final

import yaml

from testkit.cluster.api import JSON
from testkit.files.markdown import examples
from testkit.node.commands import sh, until_prints
from testkit.node.launch import ASK_IMAGE, VERSION
from testkit.node.release import idle_pod
from testkit.paths import ROOT

TEAM: Final = "team-a"
"""The namespace of examples/controller-rbac.yaml."""
_IMAGE: Final = f"berth-server:{VERSION}"
_CONTROLLER: Final = f"""
import asyncio, signal
from placing_controller import main, warm_up

async def run():
    is_prepared = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, is_prepared.set)

    async def prepare(reservations):
        await warm_up(reservations)
        if reservations[0].item.name.startswith("slow"):
            await is_prepared.wait()

    await main("berth.berth.svc:50051", "{TEAM}", "ca.crt", "token", prepare)

asyncio.run(run())
"""
_WAITING_CALLER: Final = f"""
import berth

credentials = berth.tls_credentials("ca.crt", token_file="token")
with berth.SyncClient("berth.berth.svc:50051", credentials=credentials, deadline=30) as client:
    with client.hold(berth.pod("in-line", namespace="{TEAM}"), wait=900) as held:
        print("bound to", held.bind().candidate.name)
"""
_BESIDE_A_READER: Final = """
import os, sys, time
import berth

credentials = berth.tls_credentials("/etc/berth/ca.crt", token_file="/etc/berth/token")
run = berth.run("by-sidecar", uid=sys.argv[1])
with berth.SyncClient(os.environ["BERTH_TARGET"], credentials=credentials) as client:
    while True:
        try:
            with client.hold(run, client.score(run, any_replica=True).chosen) as held:
                print("bound to", held.bind().candidate.name)
        except berth.BerthError as error:  # the reader may still be starting
            print(error)
        time.sleep(1)
"""
_ASKER: Final = """
import berth

with berth.SyncClient.in_cluster("berth") as client:
    for row in client.score(berth.run("asked", namespace="load")).rows:
        print(row.candidate.name, "scores", row.total)
    client.reserve(client.list_runs(namespace="load", names=["asked"]).runs[0], row)
"""


async def ask_without_mounts(account: str) -> list[str]:
    """Score the Run load/asked from Pods that have only their ordinary token. Return the logs of Go, Python and sh."""
    line = examples("tasks/ask-from-a-pod", "text")[-1]
    line = line.replace("train-vision-1 -n data", "asked -n load").replace("kruntimes-system", "berth")
    containers = {
        "ask-go": {"image": ASK_IMAGE, "args": ["berth", "load", "asked"]},
        "ask-python": {"image": _IMAGE, "command": ["python", "-c", _ASKER]},
        "ask-shell": {"image": _IMAGE, "command": ["sh", "-c", line]},
    }
    logs = []
    for name, container in containers.items():
        spec = {"serviceAccountName": account, "restartPolicy": "Never", "containers": [{"name": "main", **container}]}
        await _apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "load", "name": name}, "spec": spec})
        await until_prints(f"kubectl -n load get pod {name} -o json", "exitCode")
        logs.append(await sh(f"kubectl -n load logs {name}"))
        await sh(f"kubectl -n load delete pod {name}")
    return logs


def marked(manifest: JSON) -> JSON:
    """Leave an object's placement to the example controller."""
    manifest["metadata"].setdefault("labels", {})["berth.dev/placed-by"] = "placing-controller"
    return manifest


async def start_controller() -> None:
    """Start the Pod `controller`. It prepares the items named `slow...` until it gets SIGUSR1."""
    await sh("kubectl apply -f examples/controller-rbac.yaml")
    files = "--from-file=examples/placing_controller.py --from-file=ca.crt=$HOME/berth-ca.crt"
    await sh(f"kubectl -n {TEAM} create configmap controller {files}")
    await _start_caller("controller", _IMAGE, _CONTROLLER)


async def start_waiting_caller(image: str) -> None:
    """Start the Pod `waiting-caller` beside the controller. It waits for the Pod `in-line`, with the image's SDK."""
    await _start_caller("waiting-caller", image, _WAITING_CALLER)


async def _start_caller(name: str, image: str, program: str) -> None:
    sources = [{"serviceAccountToken": {"audience": "berth", "path": "token"}}, {"configMap": {"name": "controller"}}]
    container = {"name": "main", "image": image, "command": ["python", "-c", program], "workingDir": "/app"}
    spec = {
        "serviceAccountName": "placing-controller",
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "containers": [container | {"volumeMounts": [{"name": "app", "mountPath": "/app"}]}],
        "volumes": [{"name": "app", "projected": {"sources": sources}}],
    }
    await _apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": TEAM, "name": name}, "spec": spec})


async def start_sidecar_example(uid: str) -> None:
    """Apply examples/reader-sidecar.yaml, with a controller that places the Run `by-sidecar` of that UID."""
    await sh("kubectl create configmap berth-ca --from-file=ca.crt=$HOME/berth-ca.crt")
    *rights, deployment = yaml.safe_load_all((ROOT / "examples/reader-sidecar.yaml").read_text())
    controller, reader = deployment["spec"]["template"]["spec"]["containers"]
    controller |= {"image": _IMAGE, "command": ["python", "-c", _BESIDE_A_READER, uid]}
    reader["image"] = _IMAGE
    await _apply(*rights, deployment)


async def _apply(*manifests: JSON) -> None:
    await sh(f"kubectl apply -f - <<'END'\n{yaml.safe_dump_all(manifests)}END")


def pod_with_port(name: str, port: int = 0, gang: str = "", **spec: object) -> JSON:
    """Return an idle Pod for Berth that needs a host port. With `gang`, the Pod is one of that gang's two members."""
    made = idle_pod(TEAM, name, schedulerName="berth", **spec)
    made["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": port}]
    if gang:
        made["metadata"] |= {"labels": {"berth.dev/pod-group-name": gang}, "annotations": {"berth.dev/min-count": "2"}}
    return made
