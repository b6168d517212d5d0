"""Finds the workloads below a custom resource, such as the RayCluster of a RayJob or the ReplicaSets of a Rollout.

`berth why rayjob/train` must find Pods that name only a RayCluster as their owner. A Pod names only its direct
controller. Each further step upwards comes from the owner references of a Pod, a built-in workload, a RayCluster or a
JobSet. Where Berth cannot read these, it guesses by name: `raycluster/train-x7k2p` is taken to belong to
`rayjob/train`. The answer says what was guessed or left out.

A title is a `kind/name` in lower case.

`with_deployments` serves a simulation, which needs only the Deployments directly below a custom resource.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from berth_server.api.simulation import Step
from berth_server.inspection.advice.unready import has_trouble
from berth_server.inspection.reports.events import plain_text
from berth_server.inspection.reports.reading import Reading
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.objects.candidate import POD
from berth_server.objects.reports import DEPLOYMENTS, INTERMEDIATE_APIS, WORKLOAD_APIS, Conditioned
from berth_server.objects.workload import top_owner
from berth_server.state.cluster import ClusterState

_BUILT_IN: Final = {kind.lower(): api for kind, api in WORKLOAD_APIS.items()}
_READABLE: Final = _BUILT_IN | {kind.lower(): api for kind, api in INTERMEDIATE_APIS.items()}
_SHOWN_BY_THEIR_PODS: Final = (*_BUILT_IN, "pod", "podgroup", "jobset", "leaderworkerset", "raycluster")
"""The kinds whose Pods show that they belong to them. The last three are custom resources, but their Pods name them."""
_RAY_CLUSTER_TITLE: Final = r"raycluster/{name}(-raycluster)?-[bcdfghjklmnpqrstvwxz2456789]{{5}}"
"""KubeRay appends five random characters, from the alphabet that Kubernetes uses for generated names."""
_TITLE_OF_CHILD: Final = {"rayjob": _RAY_CLUSTER_TITLE, "rayservice": _RAY_CLUSTER_TITLE, "trainjob": "jobset/{name}"}
"""The kind of an owner -> the pattern for the title of what its operator creates."""
_ONLY_DIRECT_PODS: Final = (
    "Across namespaces, Berth finds only the Pods that a custom resource owns directly."
    " Name a namespace with -n to include those of its workloads."
)


class Owned(NamedTuple):
    """The `kind/name`, in lower case, of a workload and of the workloads below it. `notes` say what may be missing."""

    titles: frozenset[str]
    notes: list[str]


def is_custom(kind: str) -> bool:
    """Whether Pods may belong to a workload of this kind without showing it, as those of a RayJob do."""
    return kind.lower() not in _SHOWN_BY_THEIR_PODS


async def owned_by(state: ClusterState, reading: Reading, namespace: str, workload: str) -> Owned:
    """Return what belongs to the `Kind/name`. An empty `namespace` means all, in which no references are followed."""
    title = workload.lower()
    kind, _, name = title.partition("/")
    if not name or not is_custom(kind) or kind == "workflowrun":  # a WorkflowRun has no Pods
        return Owned(frozenset({title}), [])
    # As in kubectl, the kind may be a plural.
    spellings = {kind, kind.removesuffix("s"), kind.removesuffix("es")}
    asked_titles = {f"{spelling}/{name}" for spelling in spellings}
    if not namespace:
        return Owned(frozenset(asked_titles), [_ONLY_DIRECT_PODS])

    graph = _OwnerGraph()
    await graph.add_pods(state, reading, namespace)
    await graph.add_references(reading, namespace)

    # A workload whose owner is unknown may belong to the one that is asked about, unless both are of the same kind.
    maybe_owned = sorted(other for other in graph.workloads_with_unknown_owner() if _kind_of(other) not in spellings)
    guessed = [other for other in maybe_owned if _is_named_after_any(other, asked_titles)]
    titles = graph.with_descendants([*asked_titles, *guessed])
    left_out = _left_out_worth_a_note(graph, maybe_owned, titles, name)
    return Owned(frozenset(titles), [*_notes(title, guessed, left_out), *reading.notes])


class _OwnerGraph:
    """What is known about who owns the workloads of one namespace. All objects are named by their titles."""

    def __init__(self) -> None:
        self.shown_by_pods: set[str] = set()
        """For each Pod, the highest owner that it or its controller shows. `_children` may have owners above these."""
        self._troubled: set[str] = set()
        """Those of `shown_by_pods` that lack a Pod, or have one that is Pending or not ready."""
        self._children: defaultdict[str, set[str]] = defaultdict(set)
        """The title of an owner -> the titles of what it owns directly."""
        self._references_read: set[str] = set()
        """The objects whose own owner references have been read."""

    async def add_pods(self, state: ClusterState, reading: Reading, namespace: str) -> None:
        """Note the owners of the Pods that exist or are missing."""
        async for item in reading.pause.each(list(state.items.values())):
            if item.owners and item.namespace == namespace:
                self._add_owner_of_pod(top_owner(item.owners), is_troubled=has_trouble(item))
        async for related in reading.pause.each(list(state.related.values())):
            if related.missing_replicas and related.namespace == namespace:
                self._add_owner_of_pod(top_owner(related.missing_replicas.owners), is_troubled=True)
        self._add_owners_of_owning_pods(state, namespace)

    def _add_owners_of_owning_pods(self, state: ClusterState, namespace: str) -> None:
        """Go on upwards where a Pod owns Pods: a SparkApplication owns its driver, and that Pod owns the executors."""
        for title in self.shown_by_pods:
            kind, _, name = title.partition("/")
            if kind != "pod":
                continue
            uid = state.item_uids.get((POD, namespace, name), "")
            pod = state.items.get(uid)
            if pod and pod.owners:
                self._children[top_owner(pod.owners).lower()].add(title)

    async def add_references(self, reading: Reading, namespace: str) -> None:
        """List the readable kinds that have Pods here, and note each of their objects under its owners."""
        kinds_with_pods = {_kind_of(title) for title in self.shown_by_pods}
        for kind in sorted(kinds_with_pods & _READABLE.keys()):
            # `Conditioned` decodes any kind, and has the metadata with the owner references.
            page = await reading.first_page([_READABLE[kind]], Conditioned, namespace)
            if page.truncated_api:
                reading.note_limit(page.truncated_api)
            for name, objects_with_name in page.by_name.items():
                stored = objects_with_name[0]  # a name is unique within a kind and a namespace
                title = f"{kind}/{name}"
                self._references_read.add(title)
                for owner in stored.metadata.owner_references or ():
                    owner_title = f"{owner.kind}/{owner.name}".lower()
                    self._children[owner_title].add(title)

    def with_descendants(self, titles: Iterable[str]) -> set[str]:
        """Return these titles and all that they own, directly or not."""
        found: set[str] = set()
        pending = list(titles)
        while pending:
            title = pending.pop()
            if title not in found:
                found.add(title)
                pending += self._children.get(title, ())
        return found

    def workloads_with_unknown_owner(self) -> list[str]:
        """Return the owners of Pods whose own owner references were not read. They may belong to anything."""
        shown_by_references = self._children.keys()
        all_owners = {*self.shown_by_pods, *shown_by_references}
        unread = all_owners - self._references_read
        workloads = [title for title in unread if _kind_of(title) not in ("pod", "node")]
        return [title for title in workloads if self._has_pods(title)]

    def _has_pods(self, title: str) -> bool:
        return not self.shown_by_pods.isdisjoint(self.with_descendants([title]))

    def has_trouble(self, title: str) -> bool:
        """Whether a Pod below this owner is missing, Pending or not ready."""
        return not self._troubled.isdisjoint(self.with_descendants([title]))

    def _add_owner_of_pod(self, owner: str, *, is_troubled: bool) -> None:
        self.shown_by_pods.add(owner.lower())
        if is_troubled:
            self._troubled.add(owner.lower())


def _left_out_worth_a_note(graph: _OwnerGraph, maybe_owned: list[str], found: set[str], asked_name: str) -> list[str]:
    """Return those of `maybe_owned` that the answer lacks, and that the user may have meant. The likeliest is first."""
    has_found_no_pods = found.isdisjoint(graph.shown_by_pods)
    with_similar_name = []
    with_other_name = []
    for title in maybe_owned:
        if title in found:
            continue
        if _contains_name(title, asked_name):
            with_similar_name.append(title)
        # Healthy Pods under an unrelated name are not worth a note, unless nothing else was found.
        elif has_found_no_pods or graph.has_trouble(title):
            with_other_name.append(title)

    def troubled_first(titles: list[str]) -> list[str]:
        return sorted(titles, key=lambda title: not graph.has_trouble(title))

    return [*troubled_first(with_similar_name), *troubled_first(with_other_name)]


def _kind_of(title: str) -> str:
    return title.partition("/")[0]


def _is_named_after_any(title: str, owners: Iterable[str]) -> bool:
    """Whether a known operator would give this name to what it creates for one of the `owners`."""
    for owner in owners:
        kind, _, name = owner.partition("/")
        if kind not in _TITLE_OF_CHILD:
            continue
        pattern = _TITLE_OF_CHILD[kind].format(name=re.escape(name))
        if re.fullmatch(pattern, title):
            return True
    return False


def _contains_name(title: str, name: str) -> bool:
    """Whether the title contains the name as a word, as StrimziPodSet `a-brokers` does that of Kafka `a`."""
    _kind, _, own_name = title.partition("/")
    return f"-{name}-" in f"-{own_name}-"


def _notes(workload: str, guessed: list[str], left_out: list[str]) -> list[str]:
    notes = []
    if guessed:
        names = join_first_few(map(plain_text, guessed))
        notes.append(
            f"Berth takes {names} for a part of {plain_text(workload)} only by its name,"
            " because it could not read its owner."
        )
    if left_out:
        names = join_first_few(map(plain_text, left_out))
        notes.append(
            f"The Pods of {names} are left out, because Berth cannot see whether they"
            f" belong to {plain_text(workload)}. Ask about them by that name."
        )
    return notes


class _ListedDeployments(NamedTuple):
    """The Deployments of one namespace."""

    names_by_controller: dict[str, list[str]]
    """By the `Kind/name` of the object that controls them."""
    is_incomplete: bool


async def with_deployments(reading: Reading, steps: Sequence[Step]) -> list[Step]:
    """Give each step that stands in for a custom resource the Deployments which that resource controls.

    To simulate the update of a custom resource, Berth must find the Pods that it has now. The state shows who owns a
    StatefulSet, a DaemonSet or a ReplicaSet. But Berth does not watch Deployments, so it lists them to read their
    owners.
    """
    # A step's `owner` is the `Kind/name` of the custom resource that the step stands in for, or "".
    namespaces = sorted({step.what.namespace for step in steps if step.owner})
    by_namespace = {namespace: await _list_deployments(reading, namespace) for namespace in namespaces}

    def add_deployments(step: Step) -> Step:
        if not step.owner:
            return step
        listed = by_namespace[step.what.namespace]
        names = tuple(listed.names_by_controller.get(step.owner, ()))
        return replace(step, deployments=names, may_lack_deployments=listed.is_incomplete)

    return [add_deployments(step) async for step in reading.pause.each(steps)]


async def _list_deployments(reading: Reading, namespace: str) -> _ListedDeployments:
    # `Conditioned` decodes any kind, and has the metadata with the owner references.
    page = await reading.first_page([DEPLOYMENTS], Conditioned, namespace)
    names_by_controller = defaultdict(list)
    for name, (deployment, *_) in page.by_name.items():
        for owner in deployment.metadata.owner_references or ():
            if owner.controller:
                names_by_controller[f"{owner.kind}/{owner.name}"].append(name)

    has_more_pages = page.truncated_api is not None
    # A failed list leaves a note. Files without any Deployment leave none, and count as read in full.
    has_failed = bool(reading.notes) and not page.is_whole
    return _ListedDeployments(names_by_controller, is_incomplete=has_more_pages or has_failed)
