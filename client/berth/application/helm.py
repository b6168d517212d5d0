"""Reads the release that `helm upgrade --dry-run=server -o json` prints, and picks what its upgrade changes.

`berth simulate --helm` works in three steps:

1. `read_release` parses Helm's output.
2. `berth.embedded.try_release` sends each object to the API server as a dry run, which gives a `TriedObject`.
3. `of_upgrade` returns the objects to simulate, with warnings about what a simulation cannot see.

Step 3 leaves out what the API server refuses and what the upgrade deletes. Of the rest it simulates:

- each new or changed object. A custom object counts as unchanged if its kind lists the fields that affect placement,
  and none of them changes;
- unchanged objects that others may refer to, such as a claim, or the runtime of a changed TrainJob;
- unchanged workloads of the API group `apps` that are in no gang, because their last rollout may be unfinished.

`awaits_pods` says for which of these workloads Helm waits.
"""

import gzip
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import BinaryIO, Final

import msgspec

from berth.application import trainer
from berth.application.helm_needs import needs, warn_of_unmet_needs
from berth.application.helm_objects import HOOK, TriedObject
from berth.application.kinds import Rules, load
from berth.application.model import Application, InputError
from berth.application.reader import APPLIED, BUILT_IN_GROUPS, of_manifests
from berth.application.values import JSON, TEMPLATES, api_group, gang_of, get, put, template_of, text
from berth.manifests import limits
from berth.manifests.documents import Document, documents
from berth.manifests.documents import read as read_documents
from berth.manifests.faults import Fault, UnreadableError, shown
from berth.manifests.objects import Object, objects
from berth.manifests.yaml_values import yaml_value

_FIX: Final = "--helm needs the output of helm upgrade --dry-run=server -o json"
_SUPPRESSED_LINE: Final = "# HIDDEN: The Secret output has been suppressed"
"""What Helm prints in place of a Secret under --hide-secret."""
_OBSTACLE_KINDS: Final = (*TEMPLATES, "ResourceQuota", "LimitRange")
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
    stored_bytes: int = 0
    """About how large the revision is in Helm's Secret, with all files of the chart. `read_release` sets it."""

    @property
    def hidden_secrets(self) -> int:
        """The number of Secrets that --hide-secret has removed from the manifest."""
        return self.manifest.splitlines().count(_SUPPRESSED_LINE)

    @property
    def is_server_side(self) -> bool:
        """Whether Helm uses server-side apply. Helm 4 does not for a release that Helm 3 has installed."""
        return self.apply_method == "ssa"

    def resources(self) -> Iterator[JSON]:
        """Yield the objects that are not hooks, with Helm's label and annotations, which a policy may require."""
        for body in self._parse_objects(self.manifest):
            marked = put(body, ("metadata", "labels", "app.kubernetes.io/managed-by"), "Helm")
            marked = put(marked, ("metadata", "annotations", "meta.helm.sh/release-name"), self.name)
            yield put(marked, ("metadata", "annotations", "meta.helm.sh/release-namespace"), self.namespace)

    def in_order(self) -> list[JSON]:
        """Return all objects in the order that Helm applies them: the first hooks, the resources, the last hooks."""
        first_hooks: list[JSON] = []
        last_hooks: list[JSON] = []
        # Helm prints its hooks by kind, but runs them in this order. Follows `hookByWeight`.
        for hook in sorted(self.hooks, key=lambda hook: (hook.weight, hook.name)):
            events = self._upgrade_events(hook)
            if "pre-upgrade" in events:
                first_hooks += self._objects_of_hook(hook, events)
            elif "post-upgrade" in events:
                last_hooks += self._objects_of_hook(hook, events)
        return [*first_hooks, *self.resources(), *last_hooks]

    def _upgrade_events(self, hook: ReleaseHook) -> list[str]:
        """Return when a hook runs for this revision: at `pre-upgrade`, at `post-upgrade`, at both or not at all.

        A first install is treated like an upgrade, so that later code needs to know only these two events.
        """
        action = "install" if self.version == 1 else "upgrade"
        events = []
        if f"pre-{action}" in hook.events:
            events.append("pre-upgrade")
        if f"post-{action}" in hook.events:
            events.append("post-upgrade")
        return events

    def _objects_of_hook(self, hook: ReleaseHook, events: Sequence[str]) -> Iterator[JSON]:
        for body in self._parse_objects(hook.manifest):
            yield put(body, ("metadata", "annotations", HOOK), ",".join(events))

    def _parse_objects(self, manifest: str) -> Iterator[JSON]:
        for parsed in documents(shown(f"release {self.name}"), manifest):
            document = _parse_with_repeated_keys(parsed) if isinstance(parsed, Fault) else parsed
            for found in objects(document):
                if _is_list_with_null_items(found):
                    continue
                if not (found.kind and found.name and text(found.body, "apiVersion")):
                    where = f"{document.source}: line {document.line}"
                    raise InputError(f"{where}: needs apiVersion, kind and metadata.name")
                yield found.body


def _is_list_with_null_items(found: Object) -> bool:
    """Whether the object is a List with `items: null`, which a chart prints if its `range` loops over nothing."""
    return found.kind.endswith("List") and "items" in found.body and found.body["items"] is None


def _parse_with_repeated_keys(fault: Fault) -> Document:
    """Parse a rejected document again, and allow duplicate keys. Raises InputError if it has another fault.

    Many charts repeat a label, and Helm takes the last one.
    """
    try:
        value = yaml_value(fault.text, unique_keys=False)
        return Document(fault.source, number=0, line=fault.line, value=value, text="")
    except UnreadableError:
        raise InputError(str(fault)) from None


def read_release(source: str, stdin: BinaryIO | None) -> HelmRelease:
    """Read a file, or `stdin` for `-`. Raises InputError."""
    name = "stdin" if source == "-" else shown(source)
    parsed = list(read_documents(source, stdin, limit=limits.MANIFEST_LIMIT))
    if parsed and isinstance(parsed[0], Fault):
        parsed = _parse_after_leading_text(parsed[0], name)

    match parsed:
        case [Fault() as fault, *_]:
            raise InputError(f"{fault}; {_FIX}")
        case [Document(value=value)]:
            try:
                release = msgspec.convert(value, HelmRelease)
            except msgspec.ValidationError as error:
                raise InputError(f"{name}: {error}; {_FIX}") from None
            stored = b64encode(gzip.compress(msgspec.json.encode(value)))
            return msgspec.structs.replace(release, stored_bytes=len(stored))
    raise InputError(f"{name}: {_FIX}")


def _parse_after_leading_text(fault: Fault, source_name: str) -> list[Document | Fault]:
    """Parse rejected text again, from the line that opens a JSON object. Without such a line, the fault stays.

    For a chart from an OCI registry, Helm 4 first prints lines such as "Pulled: ...".
    """
    _leading_text, opening_brace, rest = fault.text.partition("\n{")
    parsed = list(documents(source_name, opening_brace + rest))
    return parsed or [fault]


def of_upgrade(tried: Sequence[TriedObject], namespace: str, kinds: str) -> Application:
    """Return the objects of an upgrade that there are to simulate. Raises InputError.

    An unchanged object adds no caveat. `kinds` is a file that describes more kinds, or "".
    """
    rules = load(kinds)
    accepted = [_ignoring_irrelevant_change(each, rules) for each in tried if not each.refusal and not each.is_dropped]
    simulated = _objects_to_simulate(accepted)
    application = of_manifests([each.body for each in simulated], namespace=namespace, kinds=kinds)
    _clear_caveats_of_unchanged(application, simulated)

    warnings = list(application.warnings)
    warnings += [shown(f"{each.title}: {each.doubt}") for each in accepted if each.doubt]
    warnings += warn_of_unmet_needs(tried, namespace)
    skipped = application.skipped + Counter(unchanged=len(accepted) - len(simulated))
    # The dry runs have shown what the API server refuses. Helm may also let it drop a misspelled field.
    return replace(application, skipped=skipped, warnings=warnings, misspelled={})


def _ignoring_irrelevant_change(tried: TriedObject, rules: Rules) -> TriedObject:
    """Return the object, marked as unchanged if its change cannot affect placement."""
    return replace(tried, is_unchanged=True) if _keeps_placement(tried, rules) else tried


def _keeps_placement(tried: TriedObject, rules: Rules) -> bool:
    """Whether a custom resource changes no field that can affect its Pods' placement, as with a new retention."""
    rule = rules.get((api_group(tried.body), tried.body["kind"]))
    if rule is None or not rule.placement_fields:  # nothing says which of its fields affect placement
        return False
    if not tried.live or tried.is_hook:  # a new object or a hook is created afresh
        return False
    paths = [dotted.split(".") for dotted in rule.placement_fields]
    return all(get(tried.body, *path) == get(tried.live, *path) for path in paths)


def _objects_to_simulate(accepted: Sequence[TriedObject]) -> list[TriedObject]:
    """Return the changed objects, and those unchanged ones that still matter."""
    changed_kinds = {each.body["kind"] for each in accepted if not each.is_unchanged}
    simulated = []
    for each in accepted:
        # A changed TrainJob is built from its runtime.
        is_needed_runtime = "TrainJob" in changed_kinds and each.body["kind"] in trainer.RUNTIMES
        is_changed = not each.is_unchanged
        if is_changed or is_needed_runtime or _others_may_refer_to(each.body) or _has_rollout_model(each.body):
            simulated.append(each)
    return simulated


def _others_may_refer_to(body: JSON) -> bool:
    """Whether the object creates no Pods but affects those of others, as a claim, a class or an autoscaler does."""
    return api_group(body) in BUILT_IN_GROUPS and body["kind"] in (*APPLIED, "HorizontalPodAutoscaler")


def is_custom_resource(body: JSON) -> bool:
    """Whether an object is of no kind that Kubernetes itself has."""
    return api_group(body) not in BUILT_IN_GROUPS


def _has_rollout_model(body: JSON) -> bool:
    """Whether Berth can play the object's last rollout, which may be unfinished. It cannot for a gang."""
    if api_group(body) != "apps":
        return False
    is_in_group = gang_of(body) or get(template_of(body), "spec", "schedulingGroup")
    return not is_in_group


def _clear_caveats_of_unchanged(application: Application, simulated: Sequence[TriedObject]) -> None:
    for entry in application.entries:
        # `of_manifests` has numbered the documents from 1, in the order of `simulated`.
        index = entry.origin.source.document.number - 1
        if simulated[index].is_unchanged:
            entry.origin.caveats.clear()
            entry.origin.deadlock = ""


def dropped_obstacles(tried: Sequence[TriedObject]) -> list[str]:
    """Name the workloads and limits that the upgrade deletes. A forecast still counts them."""
    return [each.title for each in tried if each.is_dropped and each.body["kind"] in _OBSTACLE_KINDS]


def awaits_pods(workload: TriedObject, objects: Sequence[TriedObject], namespace: str) -> bool:
    """Whether `helm upgrade --wait` may depend on the Pods of a workload. `objects` are those of the release."""
    match api_group(workload.body), workload.body["kind"]:
        case "batch", "CronJob":
            return False
        case "batch", "Job" if not workload.is_hook:
            # Only --wait-for-jobs waits for such a Job. But Helm waits for a claim that the Job's Pod is to bind.
            return any(each.is_unbound_claim and needs(workload.body, each.body, namespace) for each in objects)
        case "apps", _:  # of hooks, Helm awaits only Jobs and Pods, but these may wait for a pre-upgrade hook
            return workload.events != ["post-upgrade"]
    return True


def describe_unawaited(kind: str, problem: str) -> str:
    """Return the warning about Pods that would not start, and for which Helm does not wait."""
    condition = " without --wait-for-jobs" if kind == "Job" else ""
    return f"Helm does not wait for its Pods{condition}, but {problem}"
