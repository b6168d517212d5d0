"""Chooses the owner that the Pod of a dry run names.

The real owner often does not exist yet, such as the ReplicaSet of a new template. But webhooks look the owner up: Kueue
refuses a Pod whose owner is missing, and the Vertical Pod Autoscaler leaves such a Pod alone. So the Pod names the
workload's present controller, and the Pod of a new workload names none.
"""

from collections.abc import Sequence
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, put, sequence, text
from berth_server.kube.dry_run import DryRunClient

_CONTROLLER_KINDS: Final = {"Deployment": "ReplicaSet", "CronJob": "Job"}
"""The workloads that create their Pods through an object of another kind."""
_PLACEHOLDER_UID: Final = "00000000-0000-0000-0000-000000000000"


def with_owner(pod: JSON, owner: JSON) -> JSON:
    """Return the Pod with `owner` as its controller.

    `blockOwnerDeletion` is left out, because some clusters demand a further right of an account that sets it.
    """
    reference = {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": text(owner, "metadata", "name"),
        "uid": text(owner, "metadata", "uid") or _PLACEHOLDER_UID,
        "controller": True,
    }
    return dict(put(pod, ("metadata", "ownerReferences"), [reference]))


async def find_present_owner(client: DryRunClient, workload: TriedObject, namespace: str) -> JSON | None:
    """Return the object that creates the workload's Pods today, such as its newest ReplicaSet, or None."""
    kind = workload.body["kind"]
    if kind == "Pod" or not workload.live:
        return None
    if kind not in _CONTROLLER_KINDS:
        return workload.live
    controllers = owned_by(workload.live, await _list_controllers(client, workload, namespace))
    return max(controllers, key=lambda controller: text(controller, "metadata", "creationTimestamp"), default=None)


def future_owner(workload: TriedObject, pod: JSON) -> JSON:
    """Return the controller that the real Pod will name. A policy accepts it, but a webhook cannot look it up."""
    return _controller_type(workload) | {"metadata": {"name": pod["metadata"]["generateName"].rstrip("-")}}


async def find_other_owner(client: DryRunClient, workload: TriedObject, namespace: str) -> JSON | None:
    """Return any object that exists, for a cluster that both demands an owner and looks it up."""
    # An account that runs Helm can list at least the Secrets of the release.
    other_types = [{"apiVersion": "v1", "kind": kind} for kind in ("ServiceAccount", "Secret")]
    for owner_type in (_controller_type(workload), *other_types):
        if found := await client.list_like(owner_type, namespace, only_metadata=True):
            return found[0]
    return None


def owned_by(owner: JSON, objects: Sequence[JSON]) -> list[JSON]:
    """Return the objects that name `owner`."""
    uid = text(owner, "metadata", "uid")
    return [candidate for candidate in objects if uid in _owner_uids(candidate)]


def _owner_uids(body: JSON) -> list[str]:
    return [text(reference, "uid") for reference in sequence(body, "metadata", "ownerReferences")]


def _controller_type(workload: TriedObject) -> JSON:
    kind = workload.body["kind"]
    return {"apiVersion": workload.body["apiVersion"], "kind": _CONTROLLER_KINDS.get(kind, kind)}


async def _list_controllers(client: DryRunClient, workload: TriedObject, namespace: str) -> list[JSON]:
    """Without the right to list them, there seem to be none. The forecast lists them too, and warns of that."""
    return await client.list_like(_controller_type(workload), namespace, only_metadata=True) or []
