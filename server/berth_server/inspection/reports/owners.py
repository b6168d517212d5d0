"""Finds the workloads below a custom resource, such as the RayCluster of a RayJob or the ReplicaSets of a Rollout.

A Pod names only its direct controller, and Berth reads no custom resources. So each step upwards comes from the owner
references of a built-in workload or of a Pod, or from the name that a known operator gives to what it creates.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final, NamedTuple

from berth_server.inspection.reports.events import plain_text
from berth_server.inspection.reports.reading import Reading
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.plugins.culprits import listed
from berth_server.objects.reports import WORKLOAD_APIS, Conditioned
from berth_server.objects.workload import top_owner
from berth_server.state.cluster import ClusterState

_BUILT_IN: Final = {kind.lower(): api for kind, api in WORKLOAD_APIS.items()}
_OF_RAY: Final = r"raycluster/{name}(-raycluster)?-[bcdfghjklmnpqrstvwxz2456789]{{5}}"
"""KubeRay appends five random characters, from the alphabet that Kubernetes uses for generated names."""
_CREATED_BY: Final = {"rayjob": _OF_RAY, "rayservice": _OF_RAY, "trainjob": "jobset/{name}"}


class Owned(NamedTuple):
    """The `kind/name`, in lower case, of a workload and of the workloads below it. `notes` say what may be missing."""

    titles: frozenset[str]
    notes: list[str]


def is_custom(kind: str) -> bool:
    """Whether Pods may belong to a workload of this kind without showing it."""
    return kind.lower() not in (*_BUILT_IN, "pod", "podgroup", "jobset", "leaderworkerset", "raycluster")


async def owned_by(state: ClusterState, reading: Reading, namespace: str, workload: str) -> Owned:
    """Return what belongs to the `Kind/name`. An empty `namespace` means all, in which no references are followed."""
    kind, _, name = workload.lower().partition("/")
    if not name or not is_custom(kind):
        return Owned(frozenset({workload.lower()}), [])
    tops, children = await _owner_chains(state, reading, namespace)
    if namespace:
        await _add_references(children, tops, reading, namespace)

    # As in kubectl, the kind may be a plural.
    pending = [f"{singular}/{name}" for singular in {kind, kind.removesuffix("s"), kind.removesuffix("es")}]
    titles: set[str] = set()
    known = {*tops, *children}
    while pending:
        title = pending.pop()
        if title not in titles:
            titles.add(title)
            pending += [*children.get(title, ()), *_named_after(title, known)]
    return Owned(frozenset(titles), [*_unseen_owners(workload, tops - titles), *reading.notes])


async def _owner_chains(
    state: ClusterState, reading: Reading, namespace: str
) -> tuple[set[str], defaultdict[str, set[str]]]:
    """Return the highest owners that Pods and their controllers show, and the Pods of each that own other Pods."""
    tops = set()
    async for item in reading.pause.each(list(state.items.values())):
        if item.owners and namespace in ("", item.namespace):
            tops.add(top_owner(item.owners).lower())
    async for related in reading.pause.each(list(state.related.values())):
        if related.missing_replicas and namespace in ("", related.namespace):
            tops.add(top_owner(related.missing_replicas.owners).lower())
    children: defaultdict[str, set[str]] = defaultdict(set)
    # A SparkApplication owns its driver, and that Pod owns the executors.
    for title in tops:
        kind, _, name = title.partition("/")
        pod = state.items.get(state.item_uids.get((POD, namespace, name), "")) if kind == "pod" else None
        if pod and pod.owners:
            children[top_owner(pod.owners).lower()].add(title)
    return tops, children


async def _add_references(
    children: defaultdict[str, set[str]], tops: set[str], reading: Reading, namespace: str
) -> None:
    """List the kinds of built-in workloads that have Pods here, and note each workload under its owners."""
    for kind in sorted({title.partition("/")[0] for title in tops} & _BUILT_IN.keys()):
        page = await reading.first_page([_BUILT_IN[kind]], Conditioned, namespace)
        if page.cut_from:
            reading.note_limit(page.cut_from)
        for name, (stored, *_) in page.by_name.items():
            for owner in stored.metadata.owner_references or ():
                children[f"{owner.kind}/{owner.name}".lower()].add(f"{kind}/{name}")


def _named_after(title: str, known: set[str]) -> list[str]:
    kind, _, name = title.partition("/")
    if kind not in _CREATED_BY:
        return []
    pattern = re.compile(_CREATED_BY[kind].format(name=re.escape(name)))
    return list(filter(pattern.fullmatch, known))


def _unseen_owners(workload: str, others: set[str]) -> Iterator[str]:
    """Name the custom resources that may belong to the workload, such as StrimziPodSet `a-brokers` for Kafka `a`."""
    kind, _, name = workload.lower().partition("/")
    alike = []
    for title in sorted(others):
        other_kind, _, other_name = title.partition("/")
        if other_kind not in (*_BUILT_IN, "pod", "node", kind) and f"{other_name}-".startswith(f"{name}-"):
            alike.append(plain_text(title))
    if alike:
        yield (
            f"The Pods of {listed(alike)} are left out, because Berth cannot see whether they belong to"
            f" {plain_text(workload.lower())}. Ask about them by that name."
        )
