"""Finds the Pod templates of a custom object and their counts, by the description of its kind or else by guessing.

A *Pod set* is the Pods that share one template, such as the workers of a RayCluster. `described` finds the Pod sets by
a `KindRule`. For a kind without one, `guessed` searches the object for anything that has containers.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from berth.application.fields import Findings, beside_template, inert_fields, near_misses, pod_fields
from berth.application.kinds import KindRule, PodSetRule
from berth.application.model import InputError, Origin
from berth.application.values import JSON, get, mapping, sequence, text
from berth.manifests.places import Path

_MAX_COUNT: Final = 2**31 - 1
_MAX_DEPTH: Final = 16
_GUESSED: Final = "pods"
"""The name of a Pod set that was guessed."""
_COUNTS: Final = ("replicas", "parallelism", "instances", "count")
"""The names of the fields that are guessed to be a number of Pods."""
_SIGNS_OF_PODS: Final = frozenset(("replicas", "instances", "image", "container", "containers", "podTemplate"))


@dataclass(frozen=True, slots=True)
class PodSet:
    """`replicas` times `size` Pods of one template. `parent` is the object that has the template in its spec."""

    name: str
    template: JSON
    path: Path
    """Where the template is in the input object, for messages."""
    replicas: int
    size: int = 1
    parent: Any = None
    spelling: str = ""
    """The Pod set's name as the object spells it. `name` is in lowercase."""
    first_pod: int = 0
    """The index of the set's first Pod within a replica. It is 1 for the workers of a LeaderWorkerSet."""


@dataclass(frozen=True, slots=True)
class Scope:
    """A part of an input object, with its path for messages."""

    value: Any
    path: Path
    origin: Origin

    def at(self, dotted: str) -> "Scope":
        """Return the part at a dotted path. An empty path has no value."""
        steps = dotted.split(".")
        return Scope(get(self.value, *steps), (*self.path, *steps), self.origin)

    def error(self, problem: str) -> InputError:
        """Return an error about this part."""
        return InputError(self.origin.say(self.path, problem))

    def number(self, dotted: str, default: int) -> int:
        """Return the count at a dotted path, or `default` if it is not set. Raises InputError."""
        field = self.at(dotted)
        if field.value is None:
            return default
        if type(field.value) is not int or not 0 <= field.value <= _MAX_COUNT:
            raise field.error(f"must be an integer from 0 to {_MAX_COUNT}")
        return field.value

    def elements(self, dotted: str) -> "list[Scope]":
        """Return the objects in a list or a map, or this part itself if the path is empty. Raises InputError."""
        if not dotted:
            return [self]
        field = self.at(dotted)
        if not isinstance(field.value, list | dict | None):
            raise field.error("must be a list or a map")
        keys: list[str | int] = [*mapping(field.value), *range(len(sequence(field.value)))]
        return [Scope(get(field.value, key), (*field.path, key), self.origin) for key in keys]

    def located(self, findings: Findings) -> Findings:
        """Turn the paths of findings within this part into paths of the input."""
        return ((self.at(".".join(map(str, path))).path, problem) for path, problem in findings)

    def note(self, caveats: dict[str, str]) -> None:
        """Record the caveat of each field that is set."""
        self.origin.caveats += [caveat for path, caveat in caveats.items() if self.at(path).value]


def described(whole: Scope, kind: KindRule) -> Iterator[PodSet]:
    """Yield the Pod sets of an object of a known kind. Raises InputError.

    Most fields of a rule are paths. `each` leads to a list or map with one Pod set in each element. The Pod set exists
    unless the field at `unless` is set, and only if each field in `when` has one of the listed values.
    """
    whole.note(kind.caveats)
    for rule in kind.pod_sets:
        for element in whole.elements(rule.each):
            if element.at(rule.unless).value or any(
                element.at(path).value not in allowed for path, allowed in rule.when.items()
            ):
                continue
            element.note(rule.caveats)
            # `size_offset` is -1 for the workers of a LeaderWorkerSet, whose stated size includes the leader.
            size = min(element.number(rule.size, 1), element.number(rule.max_size, _MAX_COUNT)) + rule.size_offset
            # The rule's fixed name, or the element's own, or else its key in the list or map.
            name = (
                rule.name or text(element.at(rule.name_from).value) or (str(element.path[-1]) if rule.each else "pods")
            )
            template = _template(element, rule, kind)
            replicas = _replicas(element, rule, name.lower())
            # The template is at `spec.template` of its parent, such as a Job of a JobSet.
            path_in_element = template.path[len(element.path) :]
            parent = get(element.value, *path_in_element[:-2])
            first_pod = max(-rule.size_offset, 0)
            yield PodSet(
                name=name.lower(),
                template=template.value,
                path=template.path,
                replicas=replicas,
                size=max(size, 0),
                parent=parent,
                spelling=name,
                first_pod=first_pod,
            )


def typos(whole: Scope, kind: KindRule) -> Findings:
    """Find the fields outside the Pod templates that were probably meant to be ones that Berth reads."""
    yield from whole.located(near_misses(whole.value, kind.paths))
    for rule in kind.pod_sets:
        for element in whole.elements(rule.each):
            yield from element.located(near_misses(element.value, rule.paths if rule.each else ()))
            if rule.pod_fields:  # the kind has a Pod's fields outside a template on purpose
                continue
            for template in rule.template[-1:]:  # the last of the template's possible paths, if there is any
                yield from element.located(beside_template(element.value, tuple(template.split("."))))


def _replicas(scope: Scope, rule: PodSetRule, name: str) -> int:
    """Return the replicas of the Pod set `name`, or their default, within the minimum and the maximum."""
    default = rule.default_replicas
    least = rule.min_replicas  # a number, or the path of one
    replicas = scope.number(rule.replicas, default if isinstance(default, int) else default.get(name, 1))
    replicas = max(replicas, least if isinstance(least, int) else scope.number(least, 0))
    return min(replicas, scope.number(rule.max_replicas, replicas))


def _template(scope: Scope, rule: PodSetRule, kind: KindRule) -> Scope:
    """Return a Pod set's template: the one that is given, the rule's default, or one built from `podFields`.

    Raises InputError if there is none.
    """
    given = next((template for path in rule.template if (template := scope.at(path)).value is not None), None)
    if given is None and rule.default_template:
        return Scope(rule.default_template, scope.path, scope.origin)
    if given is None and rule.pod_fields:
        # A caveat about the whole spec covers the fields that are dropped.
        if "spec" not in kind.caveats and (dropped := _dropped(scope, rule, kind)):
            scope.origin.caveats.append(f"the fields {', '.join(dropped)} of {rule.pod_fields}")
        fields = mapping(scope.at(rule.pod_fields).value)
        resources = next(filter(None, (scope.at(path).value for path in rule.resources)), fields.get("resources"))
        return Scope(_of_fields(fields, resources), scope.path, scope.origin)
    given = given or scope.at(rule.template[-1])  # without a template, the error below names its last possible path
    if not mapping(given.value, "spec"):
        raise given.error("must be a Pod template with a spec")
    return given


def _of_fields(fields: JSON, resources: Any) -> JSON:
    """Build a Pod template from an object that has the fields of a Pod spec. `resources` are the main container's."""
    known = pod_fields() - {"resources"}
    spec = {key: value for key, value in fields.items() if key in known}
    containers = sequence(fields, "containers")
    if resources or not containers:
        containers = [{"name": "main", "resources": resources or {}}, *containers]
    return {"spec": spec | {"containers": containers}}


def _dropped(scope: Scope, rule: PodSetRule, kind: KindRule) -> list[str]:
    """Return the fields at `podFields` that are neither part of a Pod nor named in the description."""
    paths = (*rule.paths, kind.copies, kind.minimum, *kind.caveats)
    described_keys = {path.removeprefix(f"{rule.pod_fields}.").partition(".")[0] for path in paths}
    # `inert_fields` are the fields of a container that do not affect placement.
    return sorted(mapping(scope.at(rule.pod_fields).value).keys() - pod_fields() - inert_fields() - described_keys)


def guessed(value: Any, path: Path, replicas: int = 1) -> Iterator[PodSet]:
    """Yield a Pod set for all that looks like a Pod template or a Pod spec, at any depth.

    Its count is the product of the counts above it: `replicas: 2` around a pool with `count: 3` gives six Pods.
    """
    # A Pod template. A spec with a count of its own is searched below instead, so that its count applies.
    if _has_containers(get(value, "spec")) and mapping(value, "spec").keys().isdisjoint(_COUNTS):
        yield PodSet(_GUESSED, value, path, replicas)
        return
    count = next((number for key in _COUNTS if type(number := get(value, key)) is int and number >= 0), 1)
    replicas = min(replicas * count, _MAX_COUNT)
    if _has_containers(value):
        yield PodSet(_GUESSED, _of_fields(value, value.get("resources")), path, replicas)
    elif len(path) < _MAX_DEPTH:
        keys: list[str | int] = [*mapping(value), *range(len(sequence(value)))]
        for key in keys:
            if isinstance(value[key], dict | list) and key != "status":
                yield from guessed(value[key], (*path, key), replicas)


def _has_containers(spec: Any) -> bool:
    return any(isinstance(container, dict) for container in sequence(spec, "containers"))


def suggests_pods(value: Any, depth: int = 0) -> bool:
    """Whether a spec without a Pod template has fields from which operators usually build Pods."""
    if _SIGNS_OF_PODS & mapping(value).keys() or mapping(value, "resources").keys() & {"requests", "limits"}:
        return True
    parts = (*mapping(value).values(), *sequence(value))
    return depth < _MAX_DEPTH and any(suggests_pods(part, depth + 1) for part in parts)
