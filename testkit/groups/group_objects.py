"""Builders of PodGroups and CompositePodGroups as JSON, and a service that watches them with Runs and Pods."""

from typing import Any

from berth_server.config.file import Config
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import follows
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.run.kind import run_kind
from berth_server.kinds.run.objects import GROUP_ANNOTATION
from testkit.builders import Json, ago, metadata, run, runtime_pod
from testkit.harness import Harness, new_metrics
from testkit.kinds import pod_kind
from testkit.pods import ENGINES, POD_PROFILE, SCHEDULING, pod_json

RACK = "example.com/rack"
FOLLOWED = follows(pod_group="v1beta1", composite_pod_group="v1beta1")


def pod_group(
    name: str = "g",
    minimum: int | None = 2,
    *,
    namespace: str = "ns",
    uid: str = "",
    version: int = 1,
    parent: str = "",
    key: str = "",
    workload: str = "w",
    age: float = 60,
    **spec: Any,
) -> Json:
    """Build a gang PodGroup, or a basic one if `minimum` is None."""
    policy = {"basic": {}} if minimum is None else {"gang": {"minCount": minimum}}
    return _group("PodGroup", name, namespace, uid, version, policy, parent, key, workload, age, spec)


def composite(
    name: str = "c",
    minimum: int | None = 2,
    *,
    namespace: str = "ns",
    uid: str = "",
    version: int = 1,
    parent: str = "",
    key: str = "",
    workload: str = "w",
    age: float = 60,
    **spec: Any,
) -> Json:
    """Build a CompositePodGroup; see `pod_group`."""
    policy = {"basic": {}} if minimum is None else {"gang": {"minGroupCount": minimum}}
    return _group("CompositePodGroup", name, namespace, uid, version, policy, parent, key, workload, age, spec)


def _group(
    kind: str,
    name: str,
    namespace: str,
    uid: str,
    version: int,
    policy: Json,
    parent: str,
    key: str,
    workload: str,
    age: float,
    spec: Json,
) -> Json:
    whole: Json = {"schedulingPolicy": policy, "workloadRef": {"workloadName": workload, "templateName": "t"}}
    if parent:
        whole["parentCompositePodGroupName"] = parent
    if key:
        whole["schedulingConstraints"] = {"topology": [{"key": key}]}
    meta = metadata(name, namespace, uid or f"{kind}/{namespace}/{name}", version, creationTimestamp=ago(age))
    return {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": kind, "metadata": meta, "spec": whole | spec}


def member_run(name: str, group: str = "g", **more: Any) -> Json:
    """Build a Run that names a group."""
    return run(name, annotations={GROUP_ANNOTATION: group}, **more)


def member_pod(name: str, group: str = "g", **more: Any) -> Json:
    """Build a Pod that names a group."""
    return pod_json(name, schedulingGroup={"podGroupName": group}, **more)


async def stage(
    *things: Json,
    claims: Ownership = SCHEDULING,
    followed: bool = True,
    held: bool = False,
    config: Config | None = None,
    **more: Any,
) -> Harness:
    """Start a service with Runs, Pods and their groups."""
    kinds = Kinds([run_kind(), pod_kind(claims)], FOLLOWED if followed else ())
    return await Harness(
        *things, kinds=kinds, engines=ENGINES, metrics=new_metrics(kinds, POD_PROFILE), held=held, config=config, **more
    ).start()


def gang(count: int, group: str = "g", **more: Any) -> list[Json]:
    """Build `count` member Runs of a group."""
    return [member_run(f"{group}-{number}", group, **more) for number in range(count)]


def room(count: int, name: str = "p1") -> Json:
    """Build a Runtime Pod with `count` slots."""
    return runtime_pod(name, capacity={"runs": count})


def scheduled(count: int, group: str, on: Json) -> list[Json]:
    """Build members that are assigned but have not started."""
    return [member_run(f"{group}-{number}", group, on=on, phase="Scheduled") for number in range(count)]
