"""Reads why Kueue has not admitted a Job, a Pod or a custom resource. `answers` quotes the result.

Kueue holds work back by suspending it, or with a scheduling gate, until its queue has quota. The held object does not
say why. The reason is in the conditions of a Workload, which is the object that Kueue creates for it.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from berth.commands import command
from berth_server.api.explanation import Report, ReportMeaning
from berth_server.inspection.reports.events import plain_text
from berth_server.inspection.reports.reading import NamespaceReading, field_selector
from berth_server.inspection.reports.subjects import ReportSubject
from berth_server.objects.reports import KueueWorkload

_PREFIX: Final = "kueue.x-k8s.io/"
ADMISSION_GATE: Final = f"{_PREFIX}admission"


class Unadmitted(NamedTuple):
    """Why Kueue holds something: the message and the facts for a cause, and the conditions to quote."""

    message: str
    facts: Sequence[str]
    reports: Sequence[Report] = ()


async def find_why_unadmitted(
    reading: NamespaceReading, owners: Sequence[ReportSubject], labels: Mapping[str, str]
) -> Unadmitted | None:
    """Return why Kueue holds an object, or None if it does not.

    `owners` are the object and the others that may own its Workload, and `labels` are the object's own.
    """
    workloads = await reading.read_workloads(owners, _selector(owners, labels))
    if not workloads:
        return _explain_without_workload(reading.namespace, labels)
    newest = max(workloads, key=lambda workload: workload.metadata.creation_timestamp or "")
    # `condition` finds a condition only if it has the given status, by default True.
    if newest.condition("Admitted") and not newest.condition("Evicted"):
        return None
    return _explain_workload(newest)


def _selector(owners: Sequence[ReportSubject], labels: Mapping[str, str]) -> dict[str, str]:
    """Return the list parameters that find the object's Workload in a long queue, or none if nothing identifies it."""
    workload_name = labels.get(f"{_PREFIX}prebuilt-workload-name") or labels.get(f"{_PREFIX}pod-group-name")
    if workload_name:
        return field_selector("metadata.name", workload_name)

    uids = [labels.get("jobset.sigs.k8s.io/jobset-uid"), *(owner.uid for owner in owners)]
    known_uids = ",".join(uid for uid in uids if uid)
    if not known_uids:
        return {}
    return {"labelSelector": f"{_PREFIX}job-uid in ({known_uids})"}


def _explain_without_workload(namespace: str, labels: Mapping[str, str]) -> Unadmitted | None:
    """Without a Workload, only the object's label shows that it waits for Kueue."""
    queue = plain_text(labels.get(f"{_PREFIX}queue-name"))
    if not queue:
        return None
    get_workloads = command("kubectl get workloads.kueue.x-k8s.io -n {}", namespace)
    fact = f"Berth sees no Workload for it: see `{get_workloads}`."
    return Unadmitted(f"it waits for Kueue to admit it from LocalQueue {queue}", [fact])


def _explain_workload(workload: KueueWorkload) -> Unadmitted:
    name = plain_text(workload.metadata.name)
    # Conditions with the same message are quoted once.
    reason_by_message = {plain_text(message or reason): plain_text(reason) for reason, message in _obstacles(workload)}
    reports = [
        Report(ReportMeaning.NOT_ADMITTED, "kueue", "Workload", name, reason, message)
        for message, reason in reason_by_message.items()
    ]
    # Kueue writes no condition until the Workload has been at the head of its queue.
    obstacle = reports[0].message if reports else "it has not had its turn"

    queue = plain_text(workload.spec.queue_name)
    named_queue = f"LocalQueue {queue}" if queue else "no LocalQueue"
    fact = f"Its Workload {name} names {named_queue}."
    return Unadmitted(f"Kueue has not admitted it: {obstacle}", [fact], reports)


def _obstacles(workload: KueueWorkload) -> Iterator[tuple[str | None, str | None]]:
    """Yield pairs of a reason and a message, the present obstacle first."""
    if workload.spec.active is False:
        yield "Deactivated", "its Workload is deactivated (spec.active is false)"
    conditions_to_quote = [("QuotaReserved", "False"), ("Evicted", "True")]
    if workload.condition("QuotaReserved"):
        unready_checks = [check for check in workload.status.admission_checks or () if check.state != "Ready"]
        for check in unready_checks:
            detail = f": {check.message}" if check.message else ""
            yield check.state, f"admission check {check.name} is {check.state}{detail}"
        if not unready_checks:
            conditions_to_quote.append(("Admitted", "False"))
    for name, status in conditions_to_quote:
        if condition := workload.condition(name, status):
            yield condition.reason, condition.message
