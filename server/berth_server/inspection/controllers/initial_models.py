"""Builds the model of a running workload's controller, from the Pods and the stored controllers that Berth sees.

It does not always have the whole spec, so the rest is inferred from the Pods. New Pods get `target_revision`.

Both public functions get the stored controllers by revision, and the Pods that are not being deleted, the oldest first.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from berth_server.inspection.controllers.base import ControllerModel, OwnedPod
from berth_server.inspection.controllers.daemon_set import DaemonSetModel
from berth_server.inspection.controllers.deployment import DeploymentModel, SetSize
from berth_server.inspection.controllers.plain import PlainModel
from berth_server.inspection.controllers.stateful_set import StatefulSetModel
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.objects.json_values import at, no_complaint
from berth_server.objects.updates import REPLICA_SETS, IntOrPercent, Strategy, UpdatePolicy, read_update_policy

MAX_REPLICAS: Final = 50_001
"""A model wants no more Pods than this, which is more than a simulation places."""

INDEXED_KINDS: Final = ("StatefulSet", "DaemonSet")
"""The kinds whose Pods carry their revision in a label, and whose models are `IndexedModel`s."""


def build_direct_owner_model(
    kind: str, controllers: Mapping[str, StoredController], active_pods: list[OwnedPod]
) -> ControllerModel:
    """Build the model of any workload but a Deployment. Such a workload has at most one stored controller."""
    target_revision = _target_revision_of_direct_owner(kind, controllers, active_pods)
    controller = controllers.get(target_revision)
    if controller is None:
        policy, replicas = _infer_spec_from_pods(kind, active_pods)
    else:
        policy = read_update_policy(controller.manifest(namespace=""), field="", complain=no_complaint)
        replicas = controller.replicas
    wanted = min(replicas, MAX_REPLICAS)

    if kind == "DaemonSet":
        return DaemonSetModel(policy, wanted, target_revision)
    if kind == "StatefulSet":
        return _build_stateful_set_model(controller, policy, wanted, target_revision)
    return PlainModel(wanted, target_revision)


def _target_revision_of_direct_owner(
    kind: str, controllers: Mapping[str, StoredController], active_pods: list[OwnedPod]
) -> str:
    """Return the revision of the stored controller, or else that of the newest Pod, or else ""."""
    stored_revision = next(iter(controllers), "")
    if stored_revision:
        return stored_revision
    pods_share_template = kind in (*INDEXED_KINDS, *REPLICA_SETS)
    if active_pods and pods_share_template:
        return active_pods[-1].revision
    return ""


def _infer_spec_from_pods(kind: str, active_pods: list[OwnedPod]) -> tuple[UpdatePolicy, int]:
    """Return the policy and the replicas of a controller that wants the Pods that it has, and updates none of them."""
    indexes = [pod.pod_index for pod in active_pods]
    first_ordinal = min(indexes, default=0)
    policy = UpdatePolicy(Strategy.ON_DELETE, first_ordinal=first_ordinal, is_parallel=True)
    if kind == "StatefulSet" and active_pods:
        return policy, max(indexes) - first_ordinal + 1  # web-0 and web-2 imply three replicas
    return policy, len(active_pods)


def _build_stateful_set_model(
    controller: StoredController | None, policy: UpdatePolicy, wanted: int, target_revision: str
) -> StatefulSetModel:
    if controller is None:
        return StatefulSetModel(policy, wanted, target_revision, current=target_revision, is_serial=False)

    # An API server with the feature MaxUnavailableStatefulSet fills in maxUnavailable. Without the feature, the
    # controller replaces one Pod at a time.
    rolling_update = at(controller.spec.update_strategy, "rollingUpdate")
    is_serial = bool(rolling_update) and "maxUnavailable" not in rolling_update
    current_revision = controller.status.current_revision or target_revision
    return StatefulSetModel(policy, wanted, target_revision, current_revision, is_serial=is_serial)


def build_deployment_model(
    replica_sets: Mapping[str, StoredController], active_pods: list[OwnedPod]
) -> DeploymentModel:
    """Build the model of a Deployment from its ReplicaSets, because Berth does not watch Deployments."""
    sizes = _replica_set_sizes(replica_sets, active_pods)
    total_size = sum(sizes.values())
    target_revision = _target_revision_of_deployment(replica_sets, sizes)

    # A Deployment notes its `replicas`, and its `replicas` plus maxSurge, in annotations of its ReplicaSets.
    newest = replica_sets.get(target_revision)
    noted_replicas = newest.desired if newest else None
    noted_max_total = newest.allowed if newest else None
    wanted = min(noted_replicas or total_size, MAX_REPLICAS)
    max_total = noted_max_total or total_size
    max_surge = max(max_total - wanted, 0)

    # Nothing gives maxUnavailable, so it is taken to be the value at which the rollout has stopped. For example, 10
    # Pods are wanted, the old ReplicaSet has shrunk to 8, and no new Pod is available. Then maxUnavailable is 2.
    old_replicas = total_size - sizes.get(target_revision, 0)
    available_new_pods = [pod for pod in active_pods if pod.revision == target_revision and pod.is_available]
    max_unavailable = max(wanted - old_replicas - len(available_new_pods), 0)

    # Without the annotations, nothing shows that a rollout is under way.
    is_paused = noted_replicas is None
    policy = UpdatePolicy(Strategy.ROLLING, IntOrPercent(max_surge), IntOrPercent(max_unavailable), is_paused=is_paused)
    sets = {revision: SetSize(size, wanted, max_total) for revision, size in sizes.items() if size}
    return DeploymentModel(policy, wanted, target_revision, sets)


def _replica_set_sizes(replica_sets: Mapping[str, StoredController], active_pods: list[OwnedPod]) -> dict[str, int]:
    """Return the size of each ReplicaSet by revision, the oldest first."""
    # A ReplicaSet that is not stored counts as older than the others, and is as large as the number of its Pods.
    sizes = dict(Counter(pod.revision for pod in active_pods if pod.revision not in replica_sets))

    def creation_order(revision: str) -> tuple[str, int]:
        replica_set = replica_sets[revision]
        return replica_set.created, replica_set.serial

    for revision in sorted(replica_sets, key=creation_order):
        sizes[revision] = min(replica_sets[revision].replicas, MAX_REPLICAS)
    return sizes


def _target_revision_of_deployment(replica_sets: Mapping[str, StoredController], sizes: dict[str, int]) -> str:
    """Return the revision of the latest template, which has the highest `serial`. Among equals, the youngest wins."""

    def serial_of(revision: str) -> int:
        return replica_sets[revision].serial if revision in replica_sets else 0

    youngest_first = reversed(sizes)
    return max(youngest_first, key=serial_of, default="")
