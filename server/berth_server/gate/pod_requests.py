"""Builds the Pods that `berth simulate --helm` sends to the API server as dry runs, and sends them.

A release has workloads, but Pod Security, policies and webhooks look at Pods. So Berth builds one Pod of each workload,
as the workload's controller would.
"""

from collections.abc import Sequence
from typing import Final
from urllib.parse import quote

from berth.application.helm_needs import NAMED_BY
from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, get, mapping, sequence, template_of, text
from berth_server.kube.client.exchange import Response
from berth_server.kube.dry_run import DryRunClient
from berth_server.objects import template

_REFUSAL_CODES: Final = (400, 403, 404, 413, 422, 500)
"""The status codes of a refused Pod. A webhook that cannot be reached gives 500."""
_PLACEHOLDER_UID: Final = "00000000-0000-0000-0000-000000000000"


async def dry_run_pod(client: DryRunClient, pod: JSON) -> Response:
    """Ask the API server to create the Pod without storing it."""
    namespace = quote(pod["metadata"]["namespace"], safe="")
    return await client.create(f"/api/v1/namespaces/{namespace}/pods/", pod)


def is_refusal(response: Response) -> bool:
    """Whether the response to `dry_run_pod` refuses the Pod."""
    return response.code in _REFUSAL_CODES


def build_first_pod(workload: JSON, namespace: str) -> JSON:
    """Return a Pod as the workload's controller would send it. A policy may demand its labels or its owner."""
    name = text(workload, "metadata", "name") or text(workload, "metadata", "generateName").rstrip("-")
    if workload["kind"] == "Pod":
        return workload | {"metadata": _new_metadata(workload, name, namespace)}

    owner = workload | {"metadata": {"name": name, "namespace": namespace}}
    # `pod_of` gives what all Pods of the workload share, and `numbered` makes the first of them, such as `db-0`.
    unnumbered_pod = template.pod_of(owner, field="", complain=template.no_complaint)
    pod, *_claims = template.numbered(unnumbered_pod, owner, index=0)

    metadata = _new_metadata(pod, name, namespace)
    metadata["ownerReferences"] = [_owner_reference(pod, workload)]
    return pod | {"metadata": metadata}


def _new_metadata(pod: JSON, name: str, namespace: str) -> JSON:
    return {
        "labels": mapping(pod, "metadata", "labels"),
        "annotations": mapping(pod, "metadata", "annotations"),
        # The real name may be taken, as by a running Pod or an earlier hook.
        "generateName": f"{name}-",
        "namespace": namespace,
    }


def _owner_reference(pod: JSON, workload: JSON) -> JSON:
    """Return the Pod's reference to its controller, with the workload's UID if the workload has one."""
    (controller,) = pod["metadata"]["ownerReferences"]
    reference = {key: controller[key] for key in ("apiVersion", "kind", "name", "controller")}
    reference["uid"] = text(workload, "metadata", "uid") or _PLACEHOLDER_UID
    return reference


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


def build_stand_in(pod: JSON, workload: TriedObject, new_titles: set[str]) -> JSON:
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
