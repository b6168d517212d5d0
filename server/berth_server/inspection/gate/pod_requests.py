"""Builds the Pods that `berth simulate --helm` sends to the API server as dry runs, and sends them.

A release has workloads, but Pod Security, policies and webhooks look at Pods. So Berth builds one Pod of each workload,
as the workload's controller would.

JOINED daemons (tied_to_node, untied, daemon_selects_node):
Finds a Node for which a DaemonSet would create a Pod, and ties the Pod to that Node as the controller does.

Charts often bring a DaemonSet for Nodes that a cluster lacks, such as Windows Nodes. If the API server would refuse the
Pods of such a DaemonSet, the upgrade still succeeds.

JOINED defaults (without_old_defaults):
Takes the defaults that a release changes out of a Pod that has come back from a dry run.

The API server has given that Pod the defaults of the present LimitRanges and classes. The simulation fills in those of
the release, but only where the Pod has no value. What the webhooks have added, such as a sidecar, must stay.

For example, a release raises a LimitRange's default cpu request from 100m to 500m. The dry run returns a Pod with 100m.
That request is removed here, so that the simulation gives the Pod 500m.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Final, NamedTuple
from urllib.parse import quote

from berth.application.helm_needs import NAMED_BY
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, put, sequence, template_of, text
from berth_server.kinds.pod.model.node_selectors import compile_node_selector
from berth_server.kinds.pod.model.pod import LIMIT_RANGER, DefaultedResource, defaulted_resources
from berth_server.kinds.pod.model.taints import LASTING, first_untolerated, parse_taints, parse_tolerations
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import template
from berth_server.objects.faults import Faults

_REFUSAL_CODES: Final = (400, 403, 404, 409, 413, 422, 500)
"""The status codes of a refused Pod. A webhook that cannot be reached gives 500."""
_COMPLETION_INDEX: Final = "batch.kubernetes.io/job-completion-index"

_REQUIRED_NODES: Final = ("spec", "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")

_LIMIT_RANGE_FIELDS: Final = {"requests": "defaultRequest", "limits": "default"}
"""For each section of a container's resources, the field of a LimitRange that fills it."""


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
    shared = template.pod_of(owner, field="", complain=template.no_complaint)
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


class _InseparableError(Exception):
    """An old default cannot be told from what a webhook has changed."""


class _ChangedDefault(NamedTuple):
    """A default of a LimitRange that the release adds, changes or removes."""

    section: str
    """`requests` or `limits`."""
    resource: str
    old_value: str | None


def without_old_defaults(pod: JSON, *, sent: JSON, returned: JSON, changes: Sequence[TriedObject]) -> JSON | None:
    """Return the `returned` Pod without the old defaults, or None if they cannot be told from a webhook's changes.

    `pod` is the Pod as its controller would create it, and `sent` is the Pod of the dry run. They differ if `pod` names
    a class that does not exist yet: `sent` then has a substitute, which is the workload's present class or none.

    Each change is an object of the release: `body` is its new version, and `live` the one in the cluster now.
    """
    result = deepcopy(returned)  # the functions below edit this copy in place
    try:
        _replace_substitute_classes(result["spec"], wanted_spec=pod["spec"], sent_spec=sent["spec"])
        for change in changes:
            kind = change.body["kind"]
            if kind == "LimitRange" and change.namespace in ("", pod["metadata"]["namespace"]):
                _remove_old_resources(result, sent, change)
            elif kind == "PriorityClass":
                _remove_old_default_priority_class(result, pod, change)
            elif kind == "RuntimeClass":
                _check_runtime_class_is_separable(result, change)
    except _InseparableError:
        return None
    return result


def _replace_substitute_classes(result_spec: JSON, wanted_spec: JSON, sent_spec: JSON) -> None:
    """Put the release's new classes in place of their substitutes."""
    for field in ("priorityClassName", "runtimeClassName"):
        if sent_spec.get(field) == wanted_spec.get(field):
            continue
        substitute_class = text(sent_spec, field)
        if text(result_spec, field) != substitute_class:
            raise _InseparableError  # admission has chosen a class of its own
        if field == "runtimeClassName" and substitute_class:
            raise _InseparableError  # the substitute RuntimeClass has left its own settings in the Pod
        result_spec[field] = wanted_spec[field]


def _remove_old_default_priority_class(result: JSON, pod: JSON, priority_class: TriedObject) -> None:
    """Remove the class if the Pod has got it only because it is the cluster's default today."""
    has_own_class = bool(text(pod, "spec", "priorityClassName"))
    if has_own_class or not get(priority_class.live, "globalDefault"):
        return
    if text(result, "spec", "priorityClassName") == text(priority_class.body, "metadata", "name"):
        del result["spec"]["priorityClassName"]


def _check_runtime_class_is_separable(result: JSON, runtime_class: TriedObject) -> None:
    """Raise if the release changes the node selector or tolerations that the class has put into the Pod.

    Those are now mixed with what webhooks have added, so they cannot be taken out again.
    """
    if text(result, "spec", "runtimeClassName") != text(runtime_class.body, "metadata", "name"):
        return
    old_scheduling = mapping(runtime_class.live, "scheduling")
    new_scheduling = mapping(runtime_class.body, "scheduling")
    if old_scheduling and old_scheduling != new_scheduling:
        raise _InseparableError


def _remove_old_resources(result: JSON, sent: JSON, limit_range: TriedObject) -> None:
    """Remove the requests and limits that came from those defaults of the LimitRange that the release changes."""
    sent_containers = {text(container, "name"): container for container in _containers_of(sent)}
    for default in _find_changed_defaults(limit_range):
        if mapping(result, "spec", "resources"):
            raise _InseparableError  # the requests of the whole Pod may be the sum of the old defaults
        for container in _containers_of(result):
            sent_container = sent_containers.get(text(container, "name"))
            if sent_container is None:
                _remove_from_injected_container(container, result, default)
            else:
                _remove_from_own_container(container, sent_container, default)


def _remove_from_own_container(container: JSON, sent_container: JSON, default: _ChangedDefault) -> None:
    has_own_value = default.resource in mapping(sent_container, "resources", default.section)
    # A request without a value takes that of the limit, before any LimitRange is asked.
    has_own_limit = default.resource in mapping(sent_container, "resources", "limits")
    if has_own_value or has_own_limit:
        return

    values = mapping(container, "resources", default.section)
    if values.get(default.resource) != default.old_value:
        raise _InseparableError  # the value is neither the Pod's own nor the old default
    values.pop(default.resource, None)


def _remove_from_injected_container(container: JSON, pod: JSON, default: _ChangedDefault) -> None:
    """Remove the default from a container that a webhook has added.

    The API server applies the LimitRanges again after a webhook, and lists what it has filled in an annotation. Only
    that annotation tells a default from the webhook's own value.
    """
    filled = defaulted_resources(text(pod, "metadata", "annotations", LIMIT_RANGER))
    is_default = DefaultedResource(text(container, "name"), default.section, default.resource) in filled

    values = mapping(container, "resources", default.section)
    if is_default and values.get(default.resource) == default.old_value:
        values.pop(default.resource, None)


def _find_changed_defaults(limit_range: TriedObject) -> Iterator[_ChangedDefault]:
    for section, field in _LIMIT_RANGE_FIELDS.items():
        old = _container_defaults(limit_range.live, field)
        new = {} if limit_range.is_dropped else _container_defaults(limit_range.body, field)
        for resource in old | new:
            if old.get(resource) != new.get(resource):
                yield _ChangedDefault(section, resource, old.get(resource))


def _container_defaults(limit_range: JSON, field: str) -> JSON:
    defaults: JSON = {}
    for entry in sequence(limit_range, "spec", "limits"):
        if text(entry, "type") == "Container":
            defaults.update(mapping(entry, field))
    return defaults


def _containers_of(pod: JSON) -> list[JSON]:
    return [*sequence(pod, "spec", "initContainers"), *sequence(pod, "spec", "containers")]
