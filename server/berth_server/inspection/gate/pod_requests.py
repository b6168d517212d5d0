"""Builds and sends the Pod with which `berth simulate --helm` tries a workload as a dry run.

A release has workloads, but Pod Security, policies and webhooks look at Pods. So Berth builds one Pod of each workload,
as the workload's controller would.

Admission may also look at the Pod's owner, and at the Node of a DaemonSet's Pod. The last two sections supply those.
"""

from collections.abc import Sequence
from copy import deepcopy
from typing import Final
from urllib.parse import quote

from berth.application.helm_needs import NAMED_BY
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, put, sequence, template_of, text
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.taints import LASTING, first_untolerated, parse_taints, parse_tolerations
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import template
from berth_server.objects.faults import Faults
from berth_server.objects.json_values import no_complaint

_REFUSAL_CODES: Final = (400, 403, 404, 409, 413, 422, 500)
"""The status codes of a refused Pod. A webhook that cannot be reached gives 500."""
_COMPLETION_INDEX: Final = "batch.kubernetes.io/job-completion-index"


async def dry_run_pod(client: DryRunClient, pod: JSON) -> Response:
    """Ask the API server to create the Pod without storing it."""
    namespace = quote(pod["metadata"]["namespace"], safe="")
    return await client.create(f"/api/v1/namespaces/{namespace}/pods/", pod)


def is_refusal(response: Response) -> bool:
    """Whether the response to `dry_run_pod` refuses the Pod."""
    return response.code in _REFUSAL_CODES


def build_first_pod(workload: JSON, namespace: str) -> JSON:
    """Return a Pod as the workload's controller would send it, but for its owner and a DaemonSet's Node."""
    kind = workload["kind"]
    name = text(workload, "metadata", "name") or text(workload, "metadata", "generateName").rstrip("-")
    if kind == "Pod":  # its own name may be taken, as by an earlier hook
        return workload | {"metadata": _new_metadata(workload, name, namespace)}

    owner = deepcopy(workload) | {"metadata": {"name": name, "namespace": namespace}}
    # `pod_of` gives what all Pods of the workload share, and `numbered` makes the first of them, such as `db-0`.
    shared = template.pod_of(owner, field="", complain=no_complaint)
    first, *_claims = template.numbered(shared, owner, index=0)
    controller_name = text(shared, "metadata", "ownerReferences", 0, "name")

    # Not the spec of `first`, which has claims in place of the ephemeral volumes.
    pod = shared | {"metadata": _new_metadata(first, controller_name, namespace)}
    if kind == "StatefulSet":
        _add_identity(pod, workload, first["metadata"]["name"])
    elif kind in ("Job", "CronJob"):
        _add_job_fields(pod, controller_name)
    return pod


def _new_metadata(pod: JSON, name: str, namespace: str) -> JSON:
    """A controller takes only these three fields from the metadata of its template."""
    return {
        "labels": mapping(pod, "metadata", "labels"),
        "annotations": mapping(pod, "metadata", "annotations"),
        "finalizers": sequence(pod, "metadata", "finalizers"),
        "generateName": f"{name}-",
        "namespace": namespace,
    }


def _add_identity(pod: JSON, stateful_set: JSON, name: str) -> None:
    """Give the Pod of a StatefulSet its name, its host name and its claims."""
    claim_names = [text(claim, "metadata", "name") for claim in sequence(stateful_set, "spec", "volumeClaimTemplates")]
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in claim_names]
    volumes += [volume for volume in sequence(pod, "spec", "volumes") if text(volume, "name") not in claim_names]
    pod["metadata"]["name"] = name
    pod["spec"] |= {"hostname": name, "subdomain": text(stateful_set, "spec", "serviceName"), "volumes": volumes}


def _add_job_fields(pod: JSON, job_name: str) -> None:
    """Give the Pod of a Job its finalizer and, if the Job is Indexed, its index."""
    metadata = pod["metadata"]
    metadata["finalizers"].append("batch.kubernetes.io/job-tracking")
    index = metadata["labels"].get(_COMPLETION_INDEX)
    if index is None:
        return
    metadata["annotations"][_COMPLETION_INDEX] = index
    metadata["generateName"] = f"{job_name}-{index}-"
    pod["spec"]["hostname"] = f"{job_name}-{index}"

    source = {"fieldRef": {"fieldPath": f"metadata.labels['{_COMPLETION_INDEX}']"}}
    for container in (*sequence(pod, "spec", "initContainers"), *sequence(pod, "spec", "containers")):
        variables = sequence(container, "env")
        if all(text(variable, "name") != "JOB_COMPLETION_INDEX" for variable in variables):
            mapping(container)["env"] = [*variables, {"name": "JOB_COMPLETION_INDEX", "valueFrom": source}]


def with_unused_name(pod: JSON, stateful_set: TriedObject) -> JSON:
    """Return the Pod under the name that follows those of the StatefulSet's present Pods."""
    first_ordinal = get(stateful_set.live, "spec", "ordinals", "start") or 0
    counts = [get(stateful_set.live, part, "replicas") or 1 for part in ("spec", "status")]
    name = f"{pod['metadata']['generateName']}{first_ordinal + max(counts)}"
    return pod | {"metadata": pod["metadata"] | {"name": name}}


def titles_of_new_objects(objects: Sequence[TriedObject], pod_namespace: str, release_namespace: str) -> set[str]:
    """Return the title of each object that the release creates: its kind and name, such as `ServiceAccount web`.

    The ServiceAccounts of other namespaces are left out, because the Pod cannot name them.
    """
    titles = set()
    for tried in objects:
        namespace = tried.namespace or release_namespace
        is_account_elsewhere = tried.body["kind"] == "ServiceAccount" and namespace != pod_namespace
        if tried.is_new and not is_account_elsewhere:
            titles.add(tried.title)
    return titles


def build_substitute(pod: JSON, workload: TriedObject, new_titles: set[str]) -> JSON:
    """Return the Pod with the ServiceAccount and classes that the workload has today in place of the new ones.

    `new_titles` are the objects that the release creates. A dry run stores none of them, and the API server refuses a
    Pod that names a missing ServiceAccount, PriorityClass or RuntimeClass before it asks any policy.
    """
    spec = dict(pod["spec"])
    for kind, field in NAMED_BY.items():  # such as ServiceAccount and serviceAccountName
        if f"{kind} {spec.get(field)}" not in new_titles:
            continue
        name_today = get(template_of(workload.live), "spec", field)
        is_that_one_new_too = f"{kind} {name_today}" in new_titles
        spec[field] = None if is_that_one_new_too else name_today
        if kind == "ServiceAccount":
            spec.pop("serviceAccount", None)  # the API server would fall back to this older spelling
    return pod | {"spec": spec}


def without_resources(pod: JSON) -> JSON:
    """Return the Pod without any requests and limits."""
    spec = pod["spec"] | {"resources": None}
    for field in ("containers", "initContainers"):
        spec[field] = [container | {"resources": None} for container in sequence(spec, field)]
    return pod | {"spec": spec}


# --- the Pod's owner --------------------------------------------------------------------------------------------------

_CONTROLLER_KINDS: Final = {"Deployment": "ReplicaSet", "CronJob": "Job"}
"""The workloads that create their Pods through an object of another kind."""
_PLACEHOLDER_UID: Final = "00000000-0000-0000-0000-000000000000"


async def find_present_owner(client: DryRunClient, workload: TriedObject, namespace: str) -> JSON | None:
    """Return the object that creates the workload's Pods today, such as its newest ReplicaSet, or None.

    The real owner often does not exist yet, such as the ReplicaSet of a new template. But webhooks look the owner up:
    Kueue refuses a Pod whose owner is missing, and the Vertical Pod Autoscaler leaves such a Pod alone. So the Pod
    names the workload's present controller, and the Pod of a new workload names none.
    """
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


# --- the Node of a DaemonSet's Pod ------------------------------------------------------------------------------------

_REQUIRED_NODES: Final = ("spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")


def tied_to_node(pod: JSON, node_name: str) -> JSON:
    """Return the Pod with the Node's name in place of its required node affinity."""
    by_name = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node_name]}]}
    return dict(put(pod, _REQUIRED_NODES, {"nodeSelectorTerms": [by_name]}))


def untied(admitted_pod: JSON, pod: JSON) -> JSON:
    """Undo `tied_to_node(pod)` in an admitted Pod, which stands for all Nodes. What a webhook has required stays."""
    terms = sequence(admitted_pod, *_REQUIRED_NODES, "nodeSelectorTerms")
    added = [{"matchExpressions": term["matchExpressions"]} for term in terms if term.get("matchExpressions")]
    required = {"nodeSelectorTerms": added} if added else get(pod, *_REQUIRED_NODES)
    return dict(put(admitted_pod, _REQUIRED_NODES, required))


def daemon_selects_node(pod: JSON, node: JSON) -> bool:
    """Whether the DaemonSet controller would create the Pod for the Node. It looks only at labels and taints.

    This works on the Node's JSON, because the dry runs come before Berth has a snapshot of the cluster.

    Charts often bring a DaemonSet for Nodes that a cluster lacks, such as Windows Nodes. If the API server would refuse
    the Pods of such a DaemonSet, the upgrade still succeeds.
    """
    return _matches_node_selector(pod, node) and _matches_node_affinity(pod, node) and _tolerates_taints(pod, node)


def _matches_node_selector(pod: JSON, node: JSON) -> bool:
    labels = mapping(node, "metadata", "labels")
    selector = mapping(pod, "spec", "nodeSelector")
    return all(labels.get(key) == value for key, value in selector.items())


def _matches_node_affinity(pod: JSON, node: JSON) -> bool:
    required = get(pod, *_REQUIRED_NODES)
    ignored_faults = Faults()
    terms = compile_node_selector(required, "nodeAffinity", ignored_faults)
    if terms is None:  # the Pod requires no affinity
        return True
    name = text(node, "metadata", "name")
    labels = mapping(node, "metadata", "labels")
    return any(term.matches(name, labels) for term in terms)


def _tolerates_taints(pod: JSON, node: JSON) -> bool:
    """Whether the Pod tolerates the taints that last, which are those of dedicated and control-plane Nodes.

    Other taints go away by themselves, such as that of a Node that is not ready, or whose network agent starts.
    """
    ignored_faults = Faults()
    tolerations = parse_tolerations(get(pod, "spec", "tolerations"), ignored_faults)
    taints = parse_taints(get(node, "spec", "taints"), ignored_faults)
    lasting_taints = [taint for taint in taints if taint.role in LASTING]
    return first_untolerated(lasting_taints, tolerations) is None
