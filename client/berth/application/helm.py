"""Reads the release that `helm upgrade --dry-run=server -o json` prints, and picks what its upgrade changes.

`berth simulate --helm` works in three steps:

1. `read_release` parses Helm's output.
2. `berth.embedded.try_release` sends each object to the API server as a dry run, which gives a `TriedObject`.
3. `of_upgrade` returns the objects to simulate, with warnings about what a simulation cannot see.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import BinaryIO, Final

import msgspec

from berth.application import trainer
from berth.application.helm_needs import CONFIGURATION, missing_keys, needs
from berth.application.kinds import Rules, load
from berth.application.model import Application, InputError
from berth.application.reader import APPLIED, BUILT_IN_GROUPS, of_manifests
from berth.application.values import JSON, TEMPLATES, api_group, gang_of, get, pod_count, put, template_of, text
from berth.manifests import files, limits
from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault, UnreadableError, shown
from berth.manifests.objects import objects
from berth.manifests.yaml_values import yaml_value

HOOK: Final = "helm.sh/hook"
_FIX: Final = "--helm needs the output of helm upgrade --dry-run=server -o json"
_SUPPRESSED: Final = "# HIDDEN: The Secret output has been suppressed"
"""What Helm prints in place of a Secret under --hide-secret."""
_IN_THE_WAY: Final = (*TEMPLATES, "ResourceQuota", "LimitRange")
"""The kinds that use capacity or limit it, so that deleting such an object may let other Pods fit."""


class ReleaseHook(msgspec.Struct, frozen=True):
    """One entry of a release's `hooks`."""

    manifest: str
    events: list[str] = []
    weight: int = 0
    name: str = ""


class ReleaseInfo(msgspec.Struct, frozen=True):
    """A release's `info`. All its revisions have the same `first_deployed`."""

    first_deployed: str | None = None


class HelmRelease(msgspec.Struct, frozen=True):
    """One revision of a release, as Helm prints and stores it. Its methods raise InputError."""

    name: str
    namespace: str
    version: int
    manifest: str = ""
    hooks: list[ReleaseHook] = []
    apply_method: str = ""
    info: ReleaseInfo = ReleaseInfo()

    @property
    def hidden_secrets(self) -> int:
        """The number of Secrets that --hide-secret has removed from the manifest."""
        return self.manifest.splitlines().count(_SUPPRESSED)

    @property
    def is_server_side(self) -> bool:
        """Whether Helm uses server-side apply. Helm 4 does not for a release that Helm 3 has installed."""
        return self.apply_method == "ssa"

    def resources(self) -> Iterator[JSON]:
        """Yield the objects that are not hooks, with Helm's label and annotations, which a policy may require."""
        for body in self._parsed(self.manifest):
            marked = put(body, ("metadata", "labels", "app.kubernetes.io/managed-by"), "Helm")
            marked = put(marked, ("metadata", "annotations", "meta.helm.sh/release-name"), self.name)
            yield put(marked, ("metadata", "annotations", "meta.helm.sh/release-namespace"), self.namespace)

    def in_order(self) -> list[JSON]:
        """Return all objects in the order that Helm applies them: the first hooks, the resources, the last hooks.

        The hooks of a first install are annotated like those of an upgrade, so later code knows only those two events.
        """
        action = "install" if self.version == 1 else "upgrade"
        before: list[JSON] = []
        after: list[JSON] = []
        # Helm prints its hooks by kind, but runs them in this order. Follows `hookByWeight`.
        for hook in sorted(self.hooks, key=lambda hook: (hook.weight, hook.name)):
            if events := [f"{when}-upgrade" for when in ("pre", "post") if f"{when}-{action}" in hook.events]:
                phase = before if "pre-upgrade" in events else after
                for body in self._parsed(hook.manifest):
                    phase.append(put(body, ("metadata", "annotations", HOOK), ",".join(events)))
        return [*before, *self.resources(), *after]

    def _parsed(self, manifest: str) -> Iterator[JSON]:
        for parsed in documents(shown(f"release {self.name}"), manifest):
            document = _with_repeated_keys(parsed) if isinstance(parsed, Fault) else parsed
            for found in objects(document):
                if found.kind.endswith("List") and found.body.get("items", ()) is None:  # a `range` over nothing
                    continue
                if not (found.kind and found.name and text(found.body, "apiVersion")):
                    raise InputError(
                        f"{document.source}: line {document.line}: needs apiVersion, kind and metadata.name"
                    )
                yield found.body


def _with_repeated_keys(fault: Fault) -> Document:
    """Parse a rejected document again, and allow duplicate keys. Raises InputError if it has another fault.

    Many charts repeat a label, and Helm takes the last one.
    """
    try:
        value = yaml_value(fault.text, unique_keys=False)
        return Document(fault.source, number=0, line=fault.line, value=value, text="")
    except UnreadableError:
        raise InputError(str(fault)) from None


@dataclass(frozen=True, slots=True)
class TriedObject:
    """An object of a release after a dry run. `body` is what the API server would store, or else the manifest."""

    body: JSON
    is_unchanged: bool = False
    refusal: str = ""
    """Why the upgrade would certainly fail at this object, or empty."""
    doubt: str = ""
    """A failure that is not certain, as when Helm first changes the object's CRD or deletes its namesake."""
    note: str = ""
    """Why a dry run could not validate the object. Harmless upgrades have such objects too, so this is no warning."""
    is_new: bool = False
    is_dropped: bool = False
    """Whether Helm deletes the object, because only the previous revision has it. `body` is then the live object."""
    live: JSON = field(default_factory=dict)
    """The object as the cluster has it now; empty if it is new."""
    remarks: tuple[str, ...] = ()
    """The API server's warnings that stop no upgrade, such as one about a deprecated field."""
    notes: tuple[str, ...] = ()
    """What the answer must say about the object, although nothing in the cluster suggests that the upgrade fails."""

    def noting(self, note: str) -> "TriedObject":
        """Return a copy with one more entry in `notes`."""
        return replace(self, notes=(*self.notes, note))

    def doubting(self, doubt: str) -> "TriedObject":
        """Return a copy with one more doubt."""
        return replace(self, doubt=f"{self.doubt}; {doubt}" if self.doubt else doubt)

    @property
    def namespace(self) -> str:
        """The object's namespace. Empty for a cluster-scoped object, and for a manifest that leaves it to Helm."""
        return text(self.body, "metadata", "namespace")

    @property
    def creates_pods(self) -> bool:
        """Whether the object is a built-in workload that gets new Pods in this upgrade."""
        kind = self.body["kind"]
        is_workload = api_group(self.body) in ("", "apps", "batch") and kind != "PodTemplate"
        if self.refusal or self.is_dropped:
            return False
        if not (is_workload and get(template_of(self.body), "spec")):
            return False
        if not pod_count(self.body) or get(self.body, "spec", "suspend") is True:
            return False
        if self.events or not self.live:  # a hook, or a new workload
            return True
        if get(self.live, "spec", "suspend") is True:  # the upgrade resumes it
            return True
        if kind in ("Pod", "Job"):  # these are never replaced
            return False
        return _pod_template(self.body) != _pod_template(self.live) or self._lacks_pods()

    def _lacks_pods(self) -> bool:
        """Whether the workload is scaled up, or an earlier rollout of this template has not created all its Pods."""
        status = self.live.get("status")
        match self.body["kind"]:
            case "CronJob":
                return False
            case "DaemonSet":
                return (get(status, "updatedNumberScheduled") or 0) < (get(status, "desiredNumberScheduled") or 0)
            case "Deployment" | "StatefulSet":
                return (get(status, "updatedReplicas") or 0) < pod_count(self.body)
        return (get(status, "replicas") or 0) < pod_count(self.body)

    @property
    def events(self) -> list[str]:
        """The events for which the object is a hook, such as `pre-upgrade`. Empty for an ordinary resource."""
        annotation = text(self.body, "metadata", "annotations", HOOK)
        return annotation.split(",") if annotation else []

    @property
    def title(self) -> str:
        """The object's kind and name, for messages."""
        name = text(self.body, "metadata", "name") or text(self.body, "metadata", "generateName")
        return shown(f"{self.body['kind']} {name}")


def _pod_template(workload: JSON) -> JSON:
    """Return a workload's Pod template for comparison, with the annotation of `kubectl rollout restart` blanked.

    The result of a dry run has lost that annotation, so the template would otherwise seem to have changed.
    """
    return dict(put(template_of(workload), ("metadata", "annotations", "kubectl.kubernetes.io/restartedAt"), ""))


def read_release(source: str, stdin: BinaryIO | None) -> HelmRelease:
    """Read a file, or `stdin` for `-`. Raises InputError."""
    name = "stdin" if source == "-" else shown(source)
    found = list(files.read(source, stdin, limit=limits.MANIFEST_LIMIT))
    if found and isinstance(found[0], Fault):
        # For a chart from an OCI registry, Helm 4 first prints lines such as "Pulled: ...".
        _, opening, rest = found[0].text.partition("\n{")
        found = list(documents(name, opening + rest)) or found  # without a JSON object, the first fault stays
    match found:
        case [Fault() as fault, *_]:
            raise InputError(f"{fault}; {_FIX}")
        case [Document(value=value)]:
            try:
                return msgspec.convert(value, HelmRelease)
            except msgspec.ValidationError as error:
                raise InputError(f"{name}: {error}; {_FIX}") from None
    raise InputError(f"{name}: {_FIX}")


def of_upgrade(tried: Sequence[TriedObject], namespace: str, kinds: str) -> Application:
    """Return the objects of an upgrade that there are to simulate. Raises InputError.

    Refused and deleted objects are left out. So are unchanged objects, unless others may refer to them or their
    rollout may be unfinished. An unchanged object adds no caveat. `kinds` is a file that describes more kinds, or "".
    """
    rules = load(kinds)
    accepted = [result for result in tried if not (result.refusal or result.is_dropped)]
    accepted = [
        replace(result, is_unchanged=True) if _keeps_placement(result, rules) else result for result in accepted
    ]
    # A changed TrainJob is built from its runtime, so runtimes are kept even if they are unchanged.
    runtimes: set[str] = set()
    if any(result.body["kind"] == "TrainJob" and not result.is_unchanged for result in accepted):
        runtimes.update(trainer.RUNTIMES)
    kept = [
        result
        for result in accepted
        if not result.is_unchanged or result.body["kind"] in runtimes or _always_counts(result.body)
    ]
    application = of_manifests([result.body for result in kept], namespace=namespace, kinds=kinds)
    for entry in application.entries:
        # `of_manifests` has numbered the documents from 1, in the order of `kept`.
        if kept[entry.origin.source.document.number - 1].is_unchanged:
            entry.origin.caveats.clear()
    doubts = [shown(f"{result.title}: {result.doubt}") for result in accepted if result.doubt]
    doubts += _unmet_needs(tried, namespace)
    skipped = application.skipped + Counter(unchanged=len(accepted) - len(kept))
    return replace(application, skipped=skipped, warnings=[*application.warnings, *doubts])


def dropped_obstacles(tried: Sequence[TriedObject]) -> list[str]:
    """Name the workloads and limits that the upgrade deletes. A forecast still counts them."""
    return [result.title for result in tried if result.is_dropped and result.body["kind"] in _IN_THE_WAY]


def _keeps_placement(tried: TriedObject, rules: Rules) -> bool:
    """Whether a custom resource changes no field that can affect its Pods' placement, as with a new retention."""
    rule = rules.get((api_group(tried.body), tried.body["kind"]))
    if rule is None or not rule.placement_fields:  # nothing says which of its fields affect placement
        return False
    if not tried.live or tried.events:  # a new object or a hook is created afresh
        return False
    paths = [dotted.split(".") for dotted in rule.placement_fields]
    return all(get(tried.body, *path) == get(tried.live, *path) for path in paths)


def _unmet_needs(tried: Sequence[TriedObject], namespace: str) -> Iterator[str]:
    """Warn of what a forecast does not see: the objects that Helm deletes or creates too late, and missing keys."""
    workloads = [
        (index, result) for index, result in enumerate(tried) if template_of(result.body) and not result.is_dropped
    ]
    for position, needed in enumerate(tried):
        for workload_position, workload in workloads:
            if not needs(workload.body, needed.body, namespace):
                continue
            if problem := _why_unmet(workload, needed, comes_later=position > workload_position):
                yield f"{workload.title}: its Pods need {needed.title}, {problem}"


def _why_unmet(workload: TriedObject, needed: TriedObject, *, comes_later: bool) -> str:
    """Return why the Pods of `workload` will not find the object `needed`, or "" if they will.

    `comes_later` is true if Helm applies `needed` after the workload. An object with `events` is a hook.
    """
    if needed.is_dropped:  # Helm deletes it after the pre-upgrade hooks have run
        return "" if workload.events == ["pre-upgrade"] else "which the upgrade deletes; keep it in the chart"
    kind = needed.body["kind"]
    # A forecast runs the first hooks without the release's ordinary claims and classes, so it finds that problem
    # itself. It does have all claims and classes that are hooks.
    is_foreseen = not needed.events and kind not in ("ServiceAccount", *CONFIGURATION)
    if workload.events and comes_later and needed.is_new and not is_foreseen:
        return "which Helm creates after this hook; make it a hook too, with a lower weight"
    if needed.is_new and needed.events == ["post-upgrade"] and not workload.events:
        return "which is a post-upgrade hook, so that --wait would hang; make it a pre-upgrade hook"
    is_temporary = "hook-succeeded" in text(needed.body, "metadata", "annotations", "helm.sh/hook-delete-policy")
    is_hook_of_same_events = bool(workload.events) and set(workload.events) <= set(needed.events)
    if needed.events and is_temporary and not is_hook_of_same_events:
        return "which Helm deletes after its hooks; remove hook-succeeded from its helm.sh/hook-delete-policy"
    # A hook that runs earlier still sees the old content.
    content = needed.live if workload.events and comes_later and needed.live else needed.body
    # The keys of a ServiceAccount's token are filled in later.
    is_filled = text(content, "type") == "kubernetes.io/service-account-token"
    if not is_filled and (keys := missing_keys(workload.body, content)):
        return shown(f"which has no key {', '.join(keys)}; add it, or correct the reference")
    return ""


def _always_counts(body: JSON) -> bool:
    """Whether an object is simulated even if unchanged: others refer to it, or its last rollout may be unfinished."""
    # APPLIED has the kinds that create no Pods but affect placement, such as claims and classes.
    is_looked_up = api_group(body) in BUILT_IN_GROUPS and body["kind"] in (*APPLIED, "HorizontalPodAutoscaler")
    return is_looked_up or _rolls_out(body)


def _rolls_out(body: JSON) -> bool:
    """Whether Berth has a model of the object's rollout. It has one for the kinds of `apps`, except for gangs."""
    return api_group(body) == "apps" and not (gang_of(body) or get(template_of(body), "spec", "schedulingGroup"))
