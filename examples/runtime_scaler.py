"""Grows a Runtime of kruntimes while Runs wait, and removes surplus Pods once they are empty.

    python runtime_scaler.py python --namespace data --min 1 --max 10    # see docs/tasks/scale-a-runtime.md

A surplus Pod takes one step in each round: it is drained, then marked as leaving once Berth shows it empty, and then
removed by lowering the replicas. The Pod's annotations record each step, so the program can be killed at any point.
"""

import argparse
import asyncio
import math
import os
from collections import deque
from contextlib import suppress
from typing import Literal, NamedTuple

from aiohttp import ClientError
from kubernetes_asyncio import client as kube
from kubernetes_asyncio import config

import berth
from berth.v1.inspection_service_pb2 import RuntimeSummary

SLOTS = "kruntimes.io/capacity.runs"
SAVED_SLOTS = "berth.dev/runs-before-drain"
COST = "controller.kubernetes.io/pod-deletion-cost"
LOWEST_COST = "-2147483647"  # a ReplicaSet removes these Pods first, if all of its Pods are ready
ROUND_SECONDS = 90  # longer than the API server works on a request, so that no write lands in a later round
MERGE = {"_content_type": "application/merge-patch+json"}
Stage = Literal["open", "draining", "leaving", "left to an operator"]


class Pool(NamedTuple):
    """What one round has read. `stages` has the Runtime's Pods by name."""

    replicas: int
    stages: dict[str, Stage]
    is_steady: bool
    summary: RuntimeSummary


class Policy:
    """Keeps enough Pods for the peak of the last `rounds` rounds."""

    def __init__(self, minimum: int, maximum: int, rounds: int) -> None:
        self.minimum = minimum
        self.maximum = maximum
        self.needs: deque[int] = deque(maxlen=rounds)

    def decide(self, pool: Pool) -> tuple[dict[str, Stage], int]:
        """Return the next stage of each Pod, and the replicas."""
        leaving = names_in(pool.stages, "leaving")
        if leaving and len(pool.stages) > pool.replicas:
            print(f"waiting for the ReplicaSet to remove {', '.join(sorted(leaving))}")
            return pool.stages, pool.replicas  # it is too late to undo their drains
        if set(pool.stages.values()) == {"left to an operator"}:
            print("waiting, because an operator has drained every Pod")
            return pool.stages, pool.replicas  # a rollout is coming, which would kill the Runs of a new Pod

        available = {pod.name for pod in pool.summary.pod_uses if pod.available} & pool.stages.keys()
        open_count = len(available & names_in(pool.stages, "open"))
        if not self.needs:
            self.needs.append(len(names_in(pool.stages, "open")))  # the peak before a restart is not known
        need = needed_pods(pool.summary, open_count)
        self.needs.append(need)
        may_shrink = pool.is_steady and len(available) == len(pool.stages) == pool.replicas
        stages = next_stages(pool, keep=self._within_limits(max(self.needs)), may_shrink=may_shrink)

        if may_shrink and leaving and leaving == names_in(stages, "leaving"):
            return stages, pool.replicas - len(leaving)
        # Pods that still start are among the replicas, and so are not ordered again.
        wanted = need + len(names_in(stages, "left to an operator")) if pool.summary.backlog.pods_to_add else 0
        return stages, max(pool.replicas, self._within_limits(wanted))

    def _within_limits(self, count: int) -> int:
        return max(self.minimum, min(count, self.maximum))


def needed_pods(summary: RuntimeSummary, open_count: int) -> int:
    """Return how many Pods the placed and the waiting Runs need, by the scarcest resource."""
    if summary.backlog.pods_to_add:
        return open_count + summary.backlog.pods_to_add
    filled = [open_count * use.used / use.capacity for use in summary.resources.values() if use.capacity]
    return math.ceil(max(filled, default=0))


def next_stages(pool: Pool, *, keep: int, may_shrink: bool) -> dict[str, Stage]:
    """Open the `keep` Pods that are hardest to empty, and move the others on."""
    stages = dict(pool.stages)
    own_names = stages.keys() - names_in(stages, "left to an operator")
    pods = [pod for pod in pool.summary.pod_uses if pod.available and pod.name in own_names]
    pods.sort(key=lambda pod: (pod.has_lasting_work, stages[pod.name] == "open", pod.runs), reverse=True)
    for position, pod in enumerate(pods):
        may_be_awaited = pod.runs and pool.summary.backlog.waiting  # a waiting Run may have an affinity to one here
        if position < keep or pod.has_lasting_work or may_be_awaited:
            stages[pod.name] = "open"
        elif may_shrink:
            is_empty = stages[pod.name] != "open" and pod.state == "Drained"
            stages[pod.name] = "leaving" if is_empty else "draining"
    return stages


def names_in(stages: dict[str, Stage], stage: Stage) -> set[str]:
    """Return the Pods that are in one stage."""
    return {name for name in stages if stages[name] == stage}


def stage_of(annotations: dict[str, str]) -> Stage:
    """Read a Pod's stage. An operator's drain has a deletion cost of its own, or has saved no slots."""
    cost = annotations.get(COST, "0")
    if SAVED_SLOTS in annotations and cost == LOWEST_COST:
        return "leaving"
    if annotations.get(SLOTS) != "0":
        return "open"
    return "draining" if SAVED_SLOTS in annotations and not cost.startswith("-") else "left to an operator"


def annotations_for(stage: Stage, annotations: dict[str, str]) -> dict[str, str | None]:
    """Return the patch that moves a Pod to a stage. None removes an annotation."""
    slots = annotations.get(SLOTS if stage_of(annotations) == "open" else SAVED_SLOTS, "")
    if stage == "open":
        return {SLOTS: slots or None, SAVED_SLOTS: None, COST: None}
    return {SLOTS: "0", SAVED_SLOTS: slots, COST: LOWEST_COST if stage == "leaving" else None}


def is_steady(deployment: kube.V1Deployment, replicas: int) -> bool:
    """Whether the Deployment has just these replicas, all of them ready and of the newest template."""
    status = deployment.status
    counts = {deployment.spec.replicas, status.replicas, status.updated_replicas, status.ready_replicas}
    return counts == {replicas} and status.observed_generation == deployment.metadata.generation


async def scale_once(api: kube.ApiClient, client: berth.Client, policy: Policy, namespace: str, name: str) -> None:
    """Read, decide and write. Each write fails if its object has changed since it was read."""
    core = kube.CoreV1Api(api)
    custom = kube.CustomObjectsApi(api)
    path = ("kruntimes.io", "v1alpha1", namespace, "runtimes", name)
    runtime = await custom.get_namespaced_custom_object(*path)
    deployment = await kube.AppsV1Api(api).read_namespaced_deployment(f"runtime-{name}", namespace)
    not_ended = "status.phase!=Failed,status.phase!=Succeeded"
    listed = await core.list_namespaced_pod(namespace, label_selector=f"runtime={name}", field_selector=not_ended)
    pods = {pod.metadata.name: pod.metadata for pod in listed.items if not pod.metadata.deletion_timestamp}
    answer = await client.list_runtimes(namespace=namespace, names=[name], include_pods=True)
    if not answer.runtimes or not answer.runtimes[0].pod_uses or not answer.runtimes[0].HasField("backlog"):
        print(f"Berth shows no Pods or no backlog of {namespace}/{name}: check its version, and this account's Role")
        return

    replicas = runtime["spec"].get("replicas") or 1  # kruntimes runs at least one Pod
    stages = {pod.name: stage_of(pod.annotations or {}) for pod in pods.values()}
    new_stages, wanted = policy.decide(Pool(replicas, stages, is_steady(deployment, replicas), answer.runtimes[0]))
    for pod_name, stage in sorted(new_stages.items() - stages.items()):
        pod = pods[pod_name]
        change = {"resourceVersion": pod.resource_version, "annotations": annotations_for(stage, pod.annotations or {})}
        await core.patch_namespaced_pod(pod_name, namespace, {"metadata": change}, **MERGE)
        print(f"{pod_name}: {stage}")
    if wanted != replicas:
        patch = {"metadata": {"resourceVersion": runtime["metadata"]["resourceVersion"]}, "spec": {"replicas": wanted}}
        await custom.patch_namespaced_custom_object(*path, patch, **MERGE)
        print(f"replicas: {replicas} -> {wanted}")


async def main(args: argparse.Namespace) -> None:
    """Run until cancelled."""
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        config.load_incluster_config()
    else:
        await config.load_kube_config()
    credentials = berth.tls_credentials(args.ca, token_file=args.token_file) if args.ca or args.token_file else None
    policy = Policy(args.min, args.max, rounds=math.ceil(args.window / args.period) + 1)
    async with kube.ApiClient() as api, berth.Client(args.server, credentials=credentials) as client:
        while True:
            try:
                async with asyncio.timeout(ROUND_SECONDS):
                    await scale_once(api, client, policy, args.namespace, args.runtime)
            except kube.ApiException as error:  # its own text has many lines, with all HTTP headers
                print(f"this round failed: {error.status} {error.reason} {error.body or ''}".rstrip())
            except (berth.BerthError, ClientError, TimeoutError) as error:
                print(f"this round failed: {str(error) or 'no answer'}")
            await asyncio.sleep(args.period)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Scale one Runtime. Run only one copy for it.")
    parser.add_argument("runtime")
    parser.add_argument("--namespace", default="default")
    parser.add_argument("--min", type=int, default=1)
    parser.add_argument("--max", type=int, required=True)
    parser.add_argument("--window", type=float, default=600, help="keep Pods for the peak of this many seconds")
    parser.add_argument("--period", type=float, default=10, help="the seconds between two rounds")
    parser.add_argument("--server", default="127.0.0.1:50051")
    parser.add_argument("--ca", default="", help="a file with the CA of Berth's certificate")
    parser.add_argument("--token-file", default="", help="a file with a token for the audience berth")
    arguments = parser.parse_args()
    if not (1 <= arguments.min <= arguments.max and 0 < arguments.period <= arguments.window < math.inf):
        parser.error("expected 1 <= --min <= --max, and 0 < --period <= --window")
    with suppress(KeyboardInterrupt):
        asyncio.run(main(arguments))
