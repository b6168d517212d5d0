"""Reads the release that `helm upgrade --dry-run=server -o json` prints, and picks what its upgrade changes."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import BinaryIO, Final

import msgspec

from berth.application import trainer
from berth.application.model import Application, InputError
from berth.application.reader import APPLIED, BUILT_IN_GROUPS, of_manifests
from berth.application.values import JSON, TEMPLATES, api_group, gang_of, get, mapping, put, sequence, template_of, text
from berth.manifests import files, limits
from berth.manifests.documents import Document, documents
from berth.manifests.faults import Fault, UnreadableError, shown
from berth.manifests.objects import objects
from berth.manifests.yaml_values import yaml_value

HOOK: Final = "helm.sh/hook"
_FIX: Final = "--helm needs the output of helm upgrade --dry-run=server -o json"
_NAMED_BY: Final = {
    "ServiceAccount": "serviceAccountName",
    "PriorityClass": "priorityClassName",
    "RuntimeClass": "runtimeClassName",
}
"""The kinds without which the API server refuses a Pod, and the field of the Pod that names one."""
_CONFIGURATION: Final = {"ConfigMap": "configMap", "Secret": "secret"}
"""The kinds without which the kubelet does not start a Pod, and how the names of the Pod's fields for them begin."""
_IN_THE_WAY: Final = (*TEMPLATES, "ResourceQuota", "LimitRange")


class ReleaseHook(msgspec.Struct, frozen=True):
    """One entry of a release's `hooks`."""

    manifest: str
    events: list[str] = []
    weight: int = 0


class HelmRelease(msgspec.Struct, frozen=True):
    """One revision of a release, as Helm prints and stores it. Its methods raise InputError."""

    name: str
    namespace: str
    version: int
    manifest: str = ""
    hooks: list[ReleaseHook] = []
    apply_method: str = ""

    @property
    def is_server_side(self) -> bool:
        """Whether Helm uses server-side apply. Helm 4 does not for a release that Helm 3 has installed."""
        return self.apply_method == "ssa"

    def resources(self) -> Iterator[JSON]:
        """Yield the objects that are no hooks, with the marks that Helm adds. A policy may require those."""
        for body in self._parsed(self.manifest):
            marked = put(body, ("metadata", "labels", "app.kubernetes.io/managed-by"), "Helm")
            marked = put(marked, ("metadata", "annotations", "meta.helm.sh/release-name"), self.name)
            yield put(marked, ("metadata", "annotations", "meta.helm.sh/release-namespace"), self.namespace)

    def in_order(self) -> list[JSON]:
        """Return all objects that Helm applies. The hooks of a first install are marked like those of an upgrade."""
        action = "install" if self.version == 1 else "upgrade"
        before: list[JSON] = []
        after: list[JSON] = []
        for hook in sorted(self.hooks, key=lambda hook: hook.weight):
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
    """Many charts repeat a label, and Helm takes the last one. Raises InputError for any other fault."""
    try:
        return Document(fault.source, 0, fault.line, yaml_value(fault.text, unique_keys=False), "")
    except UnreadableError:
        raise InputError(str(fault)) from None


@dataclass(frozen=True, slots=True)
class TriedObject:
    """An object of a release after a dry run. `body` is what the API server would store, or else the manifest."""

    body: JSON
    is_unchanged: bool = False
    refusal: str = ""
    doubt: str = ""
    """A failure that is not certain, as when Helm first changes the object's CRD or deletes its namesake."""
    note: str = ""
    """Why a dry run could not validate it. Harmless upgrades have such objects too, so this is no warning."""
    is_new: bool = False
    is_dropped: bool = False
    """Whether Helm deletes it, because only the last revision has it. `body` is then the live object."""

    @property
    def events(self) -> list[str]:
        """The events for which it is a hook."""
        annotation = text(self.body, "metadata", "annotations", HOOK)
        return annotation.split(",") if annotation else []

    @property
    def title(self) -> str:
        """Its kind and name, for messages."""
        name = text(self.body, "metadata", "name") or text(self.body, "metadata", "generateName")
        return shown(f"{self.body['kind']} {name}")


def read_release(source: str, stdin: BinaryIO | None) -> HelmRelease:
    """Read a file, or `stdin` for `-`. Raises InputError."""
    name = "stdin" if source == "-" else shown(source)
    found = list(files.read(source, stdin, limit=limits.MANIFEST_LIMIT))
    if found and isinstance(found[0], Fault):
        # For a chart from an OCI registry, Helm 4 first prints lines such as "Pulled: ...".
        _, opening, rest = found[0].text.partition("\n{")
        found = list(documents(name, opening + rest)) or found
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
    """Return what there is to simulate. An unchanged object adds no caveat. Raises InputError."""
    accepted = [one for one in tried if not (one.refusal or one.is_dropped)]
    runtimes: set[str] = set()
    if any(one.body["kind"] == "TrainJob" and not one.is_unchanged for one in accepted):
        runtimes.update(trainer.RUNTIMES)
    kept = [one for one in accepted if not one.is_unchanged or one.body["kind"] in runtimes or _always_counts(one.body)]
    application = of_manifests([one.body for one in kept], namespace=namespace, kinds=kinds)
    for entry in application.entries:
        if kept[entry.origin.source.document.number - 1].is_unchanged:
            entry.origin.caveats.clear()
    doubts = [shown(f"{one.title}: {one.doubt}") for one in accepted if one.doubt]
    doubts += _unmet_needs(tried, namespace)
    skipped = application.skipped + Counter(unchanged=len(accepted) - len(kept))
    return replace(application, skipped=skipped, warnings=[*application.warnings, *doubts])


def dropped_obstacles(tried: Sequence[TriedObject]) -> list[str]:
    """Name the workloads and limits that the upgrade deletes. A forecast still counts them."""
    return [one.title for one in tried if one.is_dropped and one.body["kind"] in _IN_THE_WAY]


def _unmet_needs(tried: Sequence[TriedObject], namespace: str) -> Iterator[str]:
    """Warn of what a forecast does not see: the objects that Helm deletes, or creates too late."""
    first_hooks = [one for one in tried if "pre-upgrade" in one.events]
    lasting = [one for one in tried if not one.is_dropped and one.events != ["pre-upgrade"]]
    titles = [hook.title for hook in first_hooks]
    for needed in tried:
        if needed.is_dropped:
            users = lasting
            problem = "which the upgrade deletes; keep it in the chart"
        elif needed.is_new and needed.body["kind"] in ("ServiceAccount", *_CONFIGURATION):
            users = first_hooks[: titles.index(needed.title)] if needed.title in titles else first_hooks
            problem = "which Helm creates after this hook; make it a hook too, with a lower weight"
        else:
            continue
        for user in users:
            if _needs(user.body, needed.body, namespace):
                yield f"{user.title}: its Pods need {needed.title}, {problem}"


def _needs(workload: JSON, other: JSON, default_namespace: str) -> bool:
    """Whether the Pods of a workload cannot be created, placed or started without the other object."""
    namespace = text(workload, "metadata", "namespace") or default_namespace
    if text(other, "metadata", "namespace") not in ("", namespace):
        return False
    spec = mapping(template_of(workload), "spec")
    kind = other["kind"]
    name = text(other, "metadata", "name")
    if kind == "PersistentVolumeClaim":
        return any(text(volume, "persistentVolumeClaim", "claimName") == name for volume in sequence(spec, "volumes"))
    if kind in _CONFIGURATION and not api_group(other):
        required = (one for one in _references(spec, _CONFIGURATION[kind]) if not one.get("optional"))
        return any(name in (one.get("name"), one.get("secretName")) for one in required)
    return kind in _NAMED_BY and spec.get(_NAMED_BY[kind]) == name


def _references(spec: JSON, field: str) -> Iterator[JSON]:
    """Yield a Pod's references to ConfigMaps or to Secrets. The kubelet skips a volume that no container mounts."""
    mounted: set[str] = set()
    for container in (*sequence(spec, "initContainers"), *sequence(spec, "containers")):
        yield from (mapping(variable, "valueFrom", f"{field}KeyRef") for variable in sequence(container, "env"))
        yield from (mapping(source, f"{field}Ref") for source in sequence(container, "envFrom"))
        mounted.update(text(mount, "name") for mount in sequence(container, "volumeMounts"))
    for volume in sequence(spec, "volumes"):
        if text(volume, "name") in mounted:
            yield from (mapping(source, field) for source in (volume, *sequence(volume, "projected", "sources")))


def _always_counts(body: JSON) -> bool:
    """Whether it matters even if unchanged: other objects refer to it, or its last rollout may be unfinished."""
    is_looked_up = api_group(body) in BUILT_IN_GROUPS and body["kind"] in (*APPLIED, "HorizontalPodAutoscaler")
    return is_looked_up or _rolls_out(body)


def _rolls_out(body: JSON) -> bool:
    """Whether Berth has a model of the object's rollout."""
    return api_group(body) == "apps" and not (gang_of(body) or get(template_of(body), "spec", "schedulingGroup"))
