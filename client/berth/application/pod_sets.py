"""Finds the Pod templates of a custom object and their counts, by the description of its kind or else by guessing.

- `read_by_rule` finds the Pod sets by a `KindRule`, most of whose fields are dotted paths into the object, such as
  `spec.workerGroupSpecs`. `find_typos` reports fields that nearly match those paths.
- For a kind without a rule, `guess` searches the object for anything that has containers. `suggests_pods` says whether
  an object in which it finds none may create Pods all the same.

A `Scope` is a part of the user's object, together with its path for messages. `whole` is the entire object. An
`element` is the part that describes one Pod set: an entry of the list or map at `rule.each`, or else the entire object.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from berth.application.fields import Findings, beside_template, inert_container_fields, near_misses, pod_fields
from berth.application.kinds import KindRule, PodSetRule
from berth.application.scope import MAX_COUNT, Scope
from berth.application.values import JSON, get, keys_or_indexes, mapping, sequence, text, values_in
from berth.manifests.locations import Path

_MAX_SEARCH_DEPTH: Final = 16
_DEFAULT_NAME: Final = "pods"
_COUNT_FIELDS: Final = ("replicas", "parallelism", "instances", "count")
"""The names of the fields that are guessed to be a number of Pods."""
_SIGNS_OF_PODS: Final = ("replicas", "instances", "image", "container", "containers", "podTemplate")
_NO_TEMPLATE: Final = "must be a Pod template with a spec"


@dataclass(frozen=True, slots=True)
class PodSet:
    """`replicas` times `size` Pods of one template. Three Jobs of a JobSet with two Pods each are 3 times 2."""

    name: str
    """In lowercase, such as `worker`."""
    template: JSON
    path: Path
    """Where the template is in the input object, for messages."""
    replicas: int
    size: int = 1
    parent: Any = None
    """The object that has the template in its spec, such as a Job of a JobSet."""
    name_as_written: str = ""
    """The name as the object spells it, such as `Worker`."""
    first_pod_index: int = 0
    """The index of the set's first Pod within a replica. It is 1 for the workers of a LeaderWorkerSet."""

    @property
    def pod_count(self) -> int:
        """The number of Pods in all replicas."""
        return self.replicas * self.size


def read_by_rule(whole: Scope, kind: KindRule) -> Iterator[PodSet]:
    """Yield the Pod sets of an object of a known kind, and add their caveats to its origin. Raises InputError."""
    whole.add_caveats_of_set_fields(kind.caveats)
    for rule in kind.pod_sets:
        for element in whole.elements(rule.each):
            if _is_enabled(element, rule):
                element.add_caveats_of_set_fields(rule.caveats)
                yield _read_pod_set(element, rule, kind)


def _is_enabled(element: Scope, rule: PodSetRule) -> bool:
    """Whether the Pod set exists: the field at `unless` is not set, and each field in `when` has a listed value."""
    if element.at(rule.unless).value:
        return False
    return all(element.at(path).value in allowed_values for path, allowed_values in rule.when.items())


def _read_pod_set(element: Scope, rule: PodSetRule, kind: KindRule) -> PodSet:
    stated_size = min(element.number(rule.size, default=1), element.number(rule.max_size, default=MAX_COUNT))
    name = _read_name(element, rule)
    template = _read_template(element, rule, kind)
    replicas = _read_replicas(element, rule, name.lower())

    # The parent, such as a Job of a JobSet, has the template two keys below it, at `spec.template`.
    path_in_element = template.path[len(element.path) :]
    parent = get(element.value, *path_in_element[:-2])
    return PodSet(
        name=name.lower(),
        template=template.value,
        path=template.path,
        replicas=replicas,
        # The offset is -1 for the workers of a LeaderWorkerSet, because the stated size includes the leader.
        size=max(stated_size + rule.size_offset, 0),
        parent=parent,
        name_as_written=name,
        first_pod_index=max(-rule.size_offset, 0),
    )


def _read_name(element: Scope, rule: PodSetRule) -> str:
    if rule.name:
        return rule.name
    own_name = text(element.at(rule.name_from).value)
    if own_name:
        return own_name
    if rule.each:
        key_in_list_or_map = element.path[-1]
        return str(key_in_list_or_map)
    return _DEFAULT_NAME


def _read_replicas(element: Scope, rule: PodSetRule, name: str) -> int:
    """Return the replicas of the Pod set `name`, or their default, within the minimum and the maximum."""
    default = rule.default_replicas if isinstance(rule.default_replicas, int) else rule.default_replicas.get(name, 1)
    replicas = element.number(rule.replicas, default)

    number_or_path = rule.min_replicas
    minimum = number_or_path if isinstance(number_or_path, int) else element.number(number_or_path, default=0)
    replicas = max(replicas, minimum)

    maximum = element.number(rule.max_replicas, default=replicas)
    return min(replicas, maximum)


def _read_template(element: Scope, rule: PodSetRule, kind: KindRule) -> Scope:
    """Return a Pod set's template: the one that is given, the rule's default, or one built from `podFields`.

    Raises InputError if there is none.
    """
    for path in rule.template:
        template = element.at(path)
        if template.value is None:
            continue
        if not mapping(template.value, "spec"):
            raise template.error(_NO_TEMPLATE)
        return template

    if rule.default_template:
        return Scope(rule.default_template, element.path, element.origin)
    if rule.pod_fields:
        _add_caveat_of_ignored_fields(element, rule, kind)
        return Scope(_template_from_pod_fields(element, rule), element.path, element.origin)
    last_possible_path = rule.template[-1]
    raise element.at(last_possible_path).error(_NO_TEMPLATE)


def _add_caveat_of_ignored_fields(element: Scope, rule: PodSetRule, kind: KindRule) -> None:
    """Add a caveat for the fields at `podFields` that are neither part of a Pod nor named in the description."""
    if "spec" in kind.caveats:  # a caveat about the whole spec covers these fields too
        return
    known_fields = pod_fields() | inert_container_fields()
    for path in (*rule.paths, kind.copies, kind.minimum, *kind.caveats):
        relative_path = path.removeprefix(f"{rule.pod_fields}.")
        known_fields.add(relative_path.split(".")[0])

    given_fields = mapping(element.at(rule.pod_fields).value)
    ignored_fields = sorted(given_fields.keys() - known_fields)
    if ignored_fields:
        element.origin.caveats.append(f"the fields {', '.join(ignored_fields)} of {rule.pod_fields}")


def _template_from_pod_fields(element: Scope, rule: PodSetRule) -> JSON:
    fields = mapping(element.at(rule.pod_fields).value)
    for path in rule.resources:
        resources = element.at(path).value
        if resources:
            return _build_template(fields, resources)
    return _build_template(fields, fields.get("resources"))


def _build_template(fields: JSON, resources: Any) -> JSON:
    """Build a Pod template from an object that has the fields of a Pod spec. `resources` are the main container's."""
    copied_fields = pod_fields() - {"resources"}
    spec = {key: value for key, value in fields.items() if key in copied_fields}
    containers = sequence(fields, "containers")
    if resources or not containers:
        main_container = {"name": "main", "resources": resources or {}}
        containers = [main_container, *containers]
    return {"spec": spec | {"containers": containers}}


def find_typos(whole: Scope, kind: KindRule) -> Findings:
    """Find the fields outside the Pod templates that were probably meant to be ones that Berth reads."""
    yield from whole.with_full_paths(near_misses(whole.value, kind.paths))
    for rule in kind.pod_sets:
        for element in whole.elements(rule.each):
            yield from element.with_full_paths(_typos_in_element(element, rule))


def _typos_in_element(element: Scope, rule: PodSetRule) -> Findings:
    if rule.each:  # otherwise the element is the whole object, which has been checked
        yield from near_misses(element.value, rule.paths)
    # A kind with `pod_fields` has a Pod's fields outside a template on purpose.
    if rule.template and not rule.pod_fields:
        last_possible_path = rule.template[-1]
        yield from beside_template(element.value, tuple(last_possible_path.split(".")))


def guess(value: Any, path: Path, replicas: int = 1) -> Iterator[PodSet]:
    """Yield a Pod set for all that looks like a Pod template or a Pod spec, at any depth.

    Its count is the product of the counts above it: `replicas: 2` around a pool with `count: 3` gives six Pods.
    """
    if _is_pod_template(value):
        yield PodSet(_DEFAULT_NAME, value, path, replicas)
        return

    total_replicas = min(replicas * _guess_count(value), MAX_COUNT)
    if _has_containers(value):
        yield PodSet(_DEFAULT_NAME, _build_template(value, value.get("resources")), path, total_replicas)
        return

    if len(path) >= _MAX_SEARCH_DEPTH:
        return
    for key in keys_or_indexes(value):
        if isinstance(value[key], dict | list) and key != "status":
            yield from guess(value[key], (*path, key), total_replicas)


def _is_pod_template(value: Any) -> bool:
    """Whether `value.spec` has containers. A spec with a count of its own is no template, so that its count applies."""
    spec = mapping(value, "spec")
    has_own_count = any(field in spec for field in _COUNT_FIELDS)
    return _has_containers(spec) and not has_own_count


def _has_containers(spec: Any) -> bool:
    return any(isinstance(container, dict) for container in sequence(spec, "containers"))


def _guess_count(value: Any) -> int:
    for field in _COUNT_FIELDS:
        count = get(value, field)
        if type(count) is int and count >= 0:
            return count
    return 1


def suggests_pods(value: Any, depth: int = 0) -> bool:
    """Whether a spec without a Pod template has fields from which operators usually build Pods."""
    if any(field in mapping(value) for field in _SIGNS_OF_PODS):
        return True
    resources = mapping(value, "resources")
    if "requests" in resources or "limits" in resources:
        return True
    if depth >= _MAX_SEARCH_DEPTH:
        return False
    return any(suggests_pods(child, depth + 1) for child in values_in(value))
