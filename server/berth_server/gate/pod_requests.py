"""Builds the Pods that `berth simulate --helm` sends to the API server as dry runs, and sends them.

A release has workloads, but Pod Security, policies and webhooks look at Pods. So Berth builds one Pod of each workload,
as the workload's controller would.
"""

from collections.abc import Sequence
from copy import deepcopy
from typing import Final
from urllib.parse import quote

from berth.application.helm_needs import NAMED_BY
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, sequence, template_of, text
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import template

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
