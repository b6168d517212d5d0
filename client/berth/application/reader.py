"""Sorts the objects of the input into workloads, objects that affect placement, and objects that are skipped.

For example, a Deployment is a workload, a claim affects placement, and a ConfigMap is skipped. A custom object such as
a JobSet is translated into Jobs and PodGroups. `_Reader._add` makes that choice for each object.
"""

import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, BinaryIO, Final

import msgspec

from berth import items
from berth.application import gangs, operators, pod_sets, queues, trainer
from berth.application.fields import POD_TEMPLATE, Findings, near_misses, type_of, unknown_fields
from berth.application.kinds import KindRule, Rules, load
from berth.application.model import Application, Entry, InputError, Origin
from berth.application.pod_sets import PodSet, Scope
from berth.application.values import GROUPS, JSON, TEMPLATES, api_group, get, mapping, put, text
from berth.manifests import files, limits
from berth.manifests.documents import Document
from berth.manifests.faults import Fault
from berth.manifests.gangs import API_GROUPS
from berth.manifests.models import Model, as_json
from berth.manifests.objects import Object, objects
from berth.manifests.quantities import doubtful_quantities

APPLIED: Final = (
    *("Namespace", "Service", "PersistentVolumeClaim", "PersistentVolume", "StorageClass", "PriorityClass"),
    *("RuntimeClass", "LimitRange", "ResourceQuota", "ResourceClaim", "ResourceClaimTemplate", "DeviceClass"),
    *("ResourceSlice", "DeviceTaintRule"),
)
"""Kinds that create no Pods but affect their placement."""
_OWN_GROUPS: Final = (
    *("", "apps", "batch", "extensions", "kruntimes.io"),
    *("scheduling.k8s.io", "storage.k8s.io", "node.k8s.io", "resource.k8s.io"),
)
"""The API groups in which the kinds above and the server's kinds have their usual meaning."""
BUILT_IN_GROUPS: Final = (
    *(*_OWN_GROUPS, "autoscaling", "policy", "rbac.authorization.k8s.io", "networking.k8s.io", "discovery.k8s.io"),
    *("admissionregistration.k8s.io", "apiregistration.k8s.io", "certificates.k8s.io", "coordination.k8s.io"),
    *("events.k8s.io", "flowcontrol.apiserver.k8s.io"),
)
"""The API groups of which Berth knows every kind that creates Pods."""
_RELEASE_HOOKS: Final = frozenset(("pre-install", "post-install", "pre-upgrade", "post-upgrade"))
_MAX_NESTING: Final = 8
"""How deeply objects may be embedded in each other, as a JobSet is in an AppWrapper."""
_READ_PATHS: Final = {
    "TrainJob": (
        "spec.trainer.numNodes",
        "spec.trainer.resourcesPerNode.requests",
        "spec.trainer.resourcesPerNode.limits",
    ),
    "Run": ("spec.resources.requests", "spec.affinity"),
}
"""For the kinds with neither a schema nor a description: the fields that decide the answer, to check for typos."""
_OF_WHOLE_POD: Final = ("apiVersion", "kind", "status")
"""The fields that a Pod has and a template lacks. They are no typos, because some operators take a whole Pod."""


def read(
    *sources: str, namespace: str = "default", kinds: str = "", stdin: BinaryIO | None = None, stdin_name: str = "stdin"
) -> Application:
    """Read files, directories with their subdirectories, and `stdin` (`-`). Raises InputError.

    `namespace` is for objects without one. `kinds` is a file that describes more kinds. Messages call `stdin` by
    `stdin_name`.
    """
    objects_read: list[Object] = []
    for source in sources:
        for document in files.read(source, stdin, limit=limits.MANIFEST_LIMIT, stdin_name=stdin_name):
            if isinstance(document, Fault):
                raise InputError(str(document))
            objects_read += objects(document)
    if sources and not objects_read:
        raise InputError(f"{', '.join(sources)}: the file has no objects")
    return _Reader(objects_read, namespace, load(kinds)).read()


def of_manifests(
    manifests: Iterable[Mapping[str, Any] | Model | None], *, namespace: str = "default", kinds: str = ""
) -> Application:
    """Like `read`, for manifests that are already parsed. It skips None, which PyYAML makes of an empty document."""
    given = (
        Document("manifests", number, line=0, value=as_json(manifest), text="")
        for number, manifest in enumerate(manifests, 1)
        if manifest is not None
    )
    return _Reader([source for document in given for source in objects(document)], namespace, load(kinds)).read()


class _Reader:
    """Builds one Application. Its fields collect those of the result, so call `read` only once."""

    def __init__(self, found: Sequence[Object], namespace: str, rules: Rules) -> None:
        for source in found:
            if not isinstance(source.body, dict):
                raise InputError(f"{source.document.where}: must be an object with kind, metadata and spec")
        self._origins = [Origin(source, text(source.body, "metadata", "namespace") or namespace) for source in found]
        self._runtimes = [source.body for source in found if source.kind in trainer.RUNTIMES]
        self._autoscalers: dict[tuple[str, str, str], list[Origin]] = {}
        """The HorizontalPodAutoscalers, by the namespace, kind and name of their target."""
        for origin in self._origins:
            if origin.source.kind == "HorizontalPodAutoscaler":
                target = mapping(origin.source.body, "spec", "scaleTargetRef")
                key = origin.namespace, text(target, "kind"), text(target, "name")
                self._autoscalers.setdefault(key, []).append(origin)
        self._rules = rules
        self._entries: list[Entry] = []
        self._applied: list[Entry] = []
        self._foreign: list[Entry] = []
        """The PodGroups of other projects. Only those that a workload names are sent."""
        self._skipped = Counter[str]()
        self._warnings: list[str] = []
        self._left_out: list[Origin] = []
        self._names = gangs.Names()
        """Makes the names of stand-in Jobs and PodGroups unique."""
        self._expansion = gangs.Expansion()
        """Limits the stand-in Jobs to what one request can hold."""
        self._job_sets = gangs.Expansion()
        """Limits the JobSets of TrainJobs. Each repeats all of its runtime, also the parts that become no Job."""

    def read(self) -> Application:
        """Sort and translate all objects, add the groups that they need, and collect warnings. Raises InputError."""
        for origin in self._origins:
            if _is_idle_hook(origin.source.body):
                self._skipped["Helm hook"] += 1
            else:
                self._add(Scope(origin.source.body, (), origin), origin.source.name or "hypothetical", depth=0)
        if not self._entries:  # The user asks about the runtimes themselves, so run each with its defaults.
            for origin in (runtime for runtime in self._origins if runtime.source.kind in trainer.RUNTIMES):
                source = origin.source
                origin.caveats.append("a runtime creates no Pods; this is a TrainJob with the runtime's defaults")
                reference = {"spec": {"runtimeRef": {"kind": source.kind, "name": source.name}}}
                self._train_job(Scope(reference, (), origin), source.name, depth=0)
                self._skipped[source.kind] -= 1  # the loop above has counted the runtime as skipped
        self._note_queues()
        # Insert the PodGroups that the entries name. That marks each PodGroup of `_foreign` in use as `translated`.
        entries = gangs.linked([self._scaled(entry) for entry in self._entries], self._foreign, self._names)
        self._skipped.update(entry.origin.source.kind for entry in self._foreign if not entry.origin.translated)
        # Try the conversion to protobuf now, while an error can still name the file and the object.
        for entry in (*entries, *self._applied):
            try:
                items.manifest(entry.manifest)
            except ValueError as error:
                raise InputError(entry.origin.say((), str(error))) from None
        for origin in dict.fromkeys(entry.origin for entry in (*entries, *self._applied)):
            if origin.source.kind != "Run":  # its resources have no units
                self._warn(origin, doubtful_quantities(origin.source.body))
        warnings = list(dict.fromkeys(self._warnings))
        left_out = list(dict.fromkeys(self._left_out))
        skipped = +self._skipped  # unary plus drops the kinds whose count is 0
        return Application(entries, self._applied, skipped, warnings, left_out)

    def _note_queues(self) -> None:
        """Add a caveat for each queue that a workload names or, if it names none, for a default queue in the input."""
        known = [origin.source.body for origin in self._origins if origin.source.kind in ("Queue", "LocalQueue")]
        for origin in dict.fromkeys(entry.origin for entry in (*self._entries, *self._foreign)):
            body = origin.source.body
            of_defaults = (queues.default_queue_caveat(queue, body) for queue in known)
            origin.caveats += list(queues.queue_caveats(body)) or filter(None, of_defaults)

    def _add(self, whole: Scope, name: str, depth: int) -> None:
        """Sort one object by its kind. `name` names its stand-in Jobs, and `depth` counts the objects around it."""
        body = whole.value
        origin = whole.origin
        group = api_group(body)
        kind = text(body, "kind")
        if not kind:
            raise whole.error("must be an object with kind, metadata and spec")
        if depth > _MAX_NESTING:
            raise whole.error("is nested too deeply")
        self._warn(origin, unknown_fields(body, whole.path, type_of(body)))
        self._warn(origin, whole.located(near_misses(body, _READ_PATHS.get(kind, ()))))
        if rule := self._rules.get((group, kind)):
            self._described(replace(whole, value=operators.completed(body)), rule, name, depth)
        elif (group, kind) == (trainer.GROUP, "TrainJob"):
            self._train_job(whole, name, depth)
        elif group in _OWN_GROUPS and kind in (*TEMPLATES, *GROUPS, "Run"):
            path = (*whole.path, *TEMPLATES.get(kind, ()))
            self._entries.append(Entry(_in_namespace(body, origin), origin, path))
        elif group in _OWN_GROUPS and kind in APPLIED:
            self._applied.append(Entry(_in_namespace(body, origin), origin))
        elif group in API_GROUPS and kind == "PodGroup":  # of another project, such as Volcano
            self._foreign.append(Entry(_in_namespace(body, origin), origin))
        else:
            self._add_unknown(whole, group, kind, name)

    def _add_unknown(self, whole: Scope, group: str, kind: str, name: str) -> None:
        """Handle a kind that no rule describes: guess its Pods if it has templates, or else skip it."""
        body = whole.value
        origin = whole.origin
        if meant := self._misspelled(group, kind):
            raise InputError(origin.say((*whole.path, "kind"), f"must be written {meant}"))
        if group == trainer.GROUP and kind in trainer.RUNTIMES:
            self._skipped[kind] += 1
        elif sets := list(pod_sets.guessed(body, whole.path)):
            origin.caveats.append(f"the kind {kind} is unknown, so its Pod counts are guessed; describe it in --kinds")
            self._expand(whole, KindRule(group=group, kind=kind), sets, name)
        elif _may_create_pods(group, kind, body):
            self._leave_out(whole, "skipped, but it may create Pods; describe it in --kinds")
        else:
            self._skipped[kind] += 1

    def _leave_out(self, whole: Scope, warning: str) -> None:
        self._warnings.append(whole.origin.say(whole.path, warning))
        self._left_out.append(whole.origin)

    def _scaled(self, entry: Entry) -> Entry:
        """Raise a workload's replicas to the minimum of its autoscaler. As in Kubernetes, 0 replicas stay 0."""
        target = entry.origin.namespace, entry.origin.source.kind, entry.origin.source.name
        for autoscaler in self._autoscalers.get(target, ()):
            min_replicas = Scope(autoscaler.source.body, (), autoscaler).number("spec.minReplicas", 1)
            replicas = get(entry.manifest, "spec", "replicas")
            entry.origin.autoscaled = replicas != 0
            if entry.origin.translated:  # a stand-in Job of a custom object has no replicas to raise
                entry.origin.caveats.append("its HorizontalPodAutoscaler")
                break
            if replicas is None or (type(replicas) is int and 0 < replicas < min_replicas):
                return replace(entry, manifest=put(entry.manifest, ("spec", "replicas"), max(min_replicas, 1)))
        return entry

    def _misspelled(self, group: str, kind: str) -> str:
        """Return the known kind that differs from `kind` only in case, punctuation or the width of its letters."""
        known = [name for its_group, name in self._rules if its_group == group]
        known += (*TEMPLATES, *GROUPS, "Run", *APPLIED) if group in _OWN_GROUPS else ()
        letters = "".join(filter(str.isalnum, unicodedata.normalize("NFKC", kind))).lower()
        return next((name for name in known if name.lower() == letters), "")

    def _described(self, whole: Scope, rule: KindRule, name: str, depth: int) -> None:
        """Add a custom object whose kind has a description: first the objects that it embeds, then its own Pod sets."""
        entries_before = len(self._entries)
        self._warn(whole.origin, pod_sets.typos(whole, rule))
        if embeds := rule.embeds:
            for number, element in enumerate(whole.elements(embeds.each)):
                inner = element.at(embeds.path)
                if inner.value is None:
                    continue
                if embeds.kind:  # only a spec is embedded, so build a whole object around it
                    head = {"apiVersion": f"{embeds.group}/v1", "kind": embeds.kind}
                    body = {**head, "metadata": get(whole.value, "metadata"), "spec": inner.value}
                    inner = _Spec(body, inner.path, whole.origin)
                self._add(inner, text(inner.value, "metadata", "name") or f"{name}-{number}", depth + 1)
        self._expand(whole, rule, list(pod_sets.described(whole, rule)), name)
        if not (rule.pod_sets or embeds):
            self._skipped[rule.kind] += 1
        elif len(self._entries) == entries_before:
            # Its Pods may be in a field that is misspelled, or newer than the description.
            self._leave_out(whole, "skipped, because it asks for no Pods")

    def _train_job(self, job: Scope, name: str, depth: int) -> None:
        """Add a TrainJob as the JobSet that Kubeflow Trainer would create for it."""
        job_set, is_gang = trainer.job_set(job, self._runtimes)
        self._job_sets.add(job, job_set)
        rule = msgspec.structs.replace(self._rules["jobset.x-k8s.io", "JobSet"], gang=is_gang)
        job.origin.caveats += queues.queue_caveats(job_set)
        self._described(Scope(job_set, job.path, job.origin), rule, name, depth)

    def _expand(self, whole: Scope, rule: KindRule, sets: Sequence[PodSet], name: str) -> None:
        """Add the Jobs and PodGroups that stand in for the Pod sets, and warn of unknown fields in their templates."""
        whole.origin.translated = True
        unique = self._names.unique(whole.origin.namespace, name)
        self._entries += gangs.expanded(whole, rule, sets, unique, self._expansion)
        for pod_set in sets:
            template = {key: value for key, value in pod_set.template.items() if key not in _OF_WHOLE_POD}
            self._warn(whole.origin, unknown_fields(template, pod_set.path, POD_TEMPLATE))

    def _warn(self, origin: Origin, findings: Findings) -> None:
        for where, problem in findings:
            self._warnings.append(origin.say(where, problem))


class _Spec(Scope):
    """An object that was built around an embedded spec, as the RayCluster of a RayJob is.

    `path` is that of the spec in the input, so `at` leaves the leading `spec` out of the paths for messages.
    """

    def at(self, dotted: str) -> Scope:
        field = super().at(dotted)
        return Scope(field.value, (*self.path, *dotted.split(".")[1:]), self.origin)


def _may_create_pods(group: str, kind: str, body: JSON) -> bool:
    """Whether an object of an unknown kind, in which no template was found, may still create Pods."""
    # A kind named like a built-in workload may be one under a wrong apiVersion.
    is_familiar = kind.lower() in map(str.lower, (*TEMPLATES, "Run"))
    if is_familiar or group not in BUILT_IN_GROUPS:
        return True
    # Without a group, it may be a custom resource whose apiVersion is missing.
    return not group and pod_sets.suggests_pods(body.get("spec"))


def _is_idle_hook(body: JSON) -> bool:
    """Whether `helm template` prints the object although neither an install nor an upgrade creates it."""
    hooks = text(body, "metadata", "annotations", "helm.sh/hook")
    return bool(hooks) and _RELEASE_HOOKS.isdisjoint(hook.strip().lower() for hook in hooks.split(","))


def _in_namespace(body: JSON, origin: Origin) -> Any:
    """Return the manifest with the namespace of its origin, unless it states one or its metadata is malformed."""
    metadata = body.get("metadata") or {}
    if not isinstance(metadata, dict) or mapping(metadata).get("namespace"):
        return body
    return put(body, ("metadata", "namespace"), origin.namespace)
