"""Parses inter-pod affinity terms and topology spread constraints.

A parsed term is self-contained: it includes the namespace of the Pod that declares it, and that Pod's values for
matchLabelKeys. Terms with the same meaning therefore compare equal, even if they come from different Pods. Counting the
matching Pods is left to the plugins.

The input is unvalidated JSON. Each parser gets the `path` of its field, and reports errors with it to `faults`.
"""

from collections.abc import Mapping
from enum import Enum
from functools import cached_property
from typing import Any, Final

from typing_extensions import override

from berth_server.objects.faults import INVALID_AFFINITY, Faults
from berth_server.objects.frozen import Frozen
from berth_server.objects.read_only import read_only
from berth_server.objects.selectors import NOTHING, Operator, Requirement, SelectingTerm, Selector, compile_selector

INVALID_SPREAD: Final = "InvalidTopologySpread"
HOSTNAME: Final = "kubernetes.io/hostname"
MAX_WEIGHT: Final = 100
_MAX_TERMS: Final = 64


class Term(Frozen):
    """One PodAffinityTerm. It covers the listed `namespaces` and those that `namespace_selector` matches."""

    selector: Selector
    topology_key: str
    namespaces: frozenset[str]
    namespace_selector: Selector = NOTHING

    def looks_at(self, namespace: str, labels: Mapping[str, str] | None) -> bool:
        """Whether the term covers a namespace. `labels` are the namespace's labels, or None if they are unknown."""
        return namespace in self.namespaces or self.namespace_selector.matches(labels or {})

    def matches(self, namespace: str, namespace_labels: Mapping[str, str] | None, labels: Mapping[str, str]) -> bool:
        """Whether the term selects a Pod with this namespace and these labels."""
        return self.looks_at(namespace, namespace_labels) and self.selector.matches(labels)


class TermRole(Enum):
    """How a term affects other Pods."""

    REPELS = "required anti-affinity"
    REQUIRES = "required affinity"
    PREFERS = "preferred affinity, or with a negative weight anti-affinity"


@read_only
class PlacedTerm(SelectingTerm):
    """A term of an already placed Pod, which affects Pods that are scheduled later. Stored in `Item.terms`."""

    role: TermRole
    term: Term
    weight: int = 0

    @property
    @override
    def selector(self) -> Selector:
        return self.term.selector

    @property
    @override
    def only_namespace(self) -> str | None:
        names = self.term.namespaces
        has_one_namespace = len(names) == 1 and self.term.namespace_selector == NOTHING
        return next(iter(names)) if has_one_namespace else None


class Spread(Frozen):
    """One topology spread constraint."""

    topology_key: str
    max_skew: int
    selector: Selector
    min_domains: int = 1
    honors_affinity: bool = True
    """Count only the Nodes that the Pod selects (nodeAffinityPolicy: Honor)."""
    honors_taints: bool = False
    """Count only the Nodes whose taints the Pod tolerates (nodeTaintsPolicy: Honor)."""


class Affinities(Frozen, dict=True):
    """The inter-pod affinity and anti-affinity terms of one Pod."""

    required: tuple[Term, ...] = ()
    """The required affinity terms."""
    repelled: tuple[Term, ...] = ()
    """The required anti-affinity terms."""
    preferred: tuple[tuple[int, Term], ...] = ()
    """The preferred terms with their weights, which are negative for anti-affinity."""

    @cached_property
    def bearings(self) -> tuple[PlacedTerm, ...]:
        """All terms as `PlacedTerm`s: the form in which they affect other Pods once this Pod is placed."""
        if not (self.repelled or self.required or self.preferred):
            return ()
        return (
            *(PlacedTerm(TermRole.REPELS, term) for term in self.repelled),
            *(PlacedTerm(TermRole.REQUIRES, term) for term in self.required),
            *(PlacedTerm(TermRole.PREFERS, term, weight) for weight, term in self.preferred),
        )


class TermOwner(Frozen):
    """The namespace and labels of the Pod whose terms are being parsed."""

    namespace: str
    labels: Mapping[str, str]


def parse_affinities(affinity: Mapping[str, Any], owner: TermOwner, faults: Faults) -> Affinities:
    """Read podAffinity and podAntiAffinity of `spec.affinity`."""
    required, preferred = _direction(affinity, "podAffinity", owner, faults)
    required_anti, preferred_anti = _direction(affinity, "podAntiAffinity", owner, faults)
    negated = [(-weight, term) for weight, term in preferred_anti]
    return Affinities(required, repelled=required_anti, preferred=(*preferred, *negated))


def _direction(
    affinity: Mapping[str, Any], name: str, owner: TermOwner, faults: Faults
) -> tuple[tuple[Term, ...], list[tuple[int, Term]]]:
    """Parse `podAffinity` or `podAntiAffinity` to its required terms, and its preferred terms with their weights."""
    path = f"spec.affinity.{name}"
    direction = mapping(affinity.get(name), path, faults)
    required = _entries(direction, f"{path}.requiredDuringSchedulingIgnoredDuringExecution", faults)
    preferred = _entries(direction, f"{path}.preferredDuringSchedulingIgnoredDuringExecution", faults)
    terms = [_term(raw, where, owner, faults) for raw, where in required]
    weighted = []
    for raw, where in preferred:
        entry = mapping(raw, where, faults)
        weight = parse_weight(entry.get("weight"), f"{where}.weight", faults)
        term = _term(entry.get("podAffinityTerm"), f"{where}.podAffinityTerm", owner, faults)
        if weight is not None and term is not None:
            weighted.append((weight, term))
    return tuple(term for term in terms if term is not None), weighted


def parse_weight(raw: Any, path: str, faults: Faults) -> int | None:
    """Read the weight of a preferred term, 1 to 100."""
    if isinstance(raw, int) and not isinstance(raw, bool) and 1 <= raw <= MAX_WEIGHT:
        return raw
    faults.invalid(INVALID_AFFINITY, path, f"a weight is a whole number from 1 to {MAX_WEIGHT}")
    return None


def _term(raw: Any, path: str, owner: TermOwner, faults: Faults) -> Term | None:
    """Parse one PodAffinityTerm, or return None if it is malformed. By default it covers the owner's namespace."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    key = raw.get("topologyKey")
    if not isinstance(key, str) or not key:
        faults.invalid(INVALID_AFFINITY, f"{path}.topologyKey", "a topology key is required")
        return None
    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    namespace_selector = compile_selector(raw.get("namespaceSelector"), f"{path}.namespaceSelector", faults)
    namespaces = texts(raw.get("namespaces"), f"{path}.namespaces", faults)
    match_keys = texts(raw.get("matchLabelKeys"), f"{path}.matchLabelKeys", faults)
    mismatch_keys = texts(raw.get("mismatchLabelKeys"), f"{path}.mismatchLabelKeys", faults)
    if selector is None or namespace_selector is None:
        return None
    if not namespaces and raw.get("namespaceSelector") is None:
        namespaces = (owner.namespace,)
    # The API server merges these keys into the selector when it creates the Pod.
    # Merging them again would be wrong once the Pod's labels have changed.
    merged = {(requirement.key, requirement.operator) for requirement in selector.requirements or ()}
    match_keys = tuple(key for key in match_keys if (key, Operator.IN) not in merged)
    mismatch_keys = tuple(key for key in mismatch_keys if (key, Operator.NOT_IN) not in merged)
    selector = _narrowed(selector, match_keys, Operator.IN, owner)
    selector = _narrowed(selector, mismatch_keys, Operator.NOT_IN, owner)
    return Term(selector, key, frozenset(namespaces), namespace_selector)


def _narrowed(selector: Selector, keys: tuple[str, ...], operator: Operator, owner: TermOwner) -> Selector:
    """Add a requirement on the owner's value of each label in `keys`. Labels that the owner lacks are skipped."""
    if selector.requirements is None:
        return selector  # it matches nothing already
    own = {Requirement(key, operator, frozenset((owner.labels[key],))) for key in keys if key in owner.labels}
    if not own:
        return selector
    # Sorted, so that equal selectors compare equal.
    every = {*selector.requirements, *own}
    return Selector(
        tuple(
            sorted(every, key=lambda requirement: (requirement.key, requirement.operator, sorted(requirement.values)))
        )
    )


# --- topology spread -------------------------------------------------------------------------------------------------


def parse_spreads(
    raw: Any, owner: TermOwner, faults: Faults, path: str = "spec.topologySpreadConstraints"
) -> tuple[tuple[Spread, ...], tuple[Spread, ...]]:
    """Parse `spec.topologySpreadConstraints` into the DoNotSchedule and the ScheduleAnyway constraints."""
    hard = []
    soft = []
    for entry, where in _listed(raw, path, faults):
        spread = _spread(mapping(entry, where, faults), where, owner, faults)
        if spread is None:
            continue
        match entry.get("whenUnsatisfiable"):
            case "DoNotSchedule":
                hard.append(spread)
            case "ScheduleAnyway":
                soft.append(spread)
            case other:
                faults.unsupported(f"{where}.whenUnsatisfiable", other)
    return tuple(hard), tuple(soft)


def _spread(raw: Mapping[str, Any], path: str, owner: TermOwner, faults: Faults) -> Spread | None:
    key = raw.get("topologyKey")
    if not isinstance(key, str) or not key:
        faults.invalid(INVALID_SPREAD, f"{path}.topologyKey", "a topology key is required")
        return None
    skew = _positive(raw.get("maxSkew"), f"{path}.maxSkew", faults)
    domains = 1 if raw.get("minDomains") is None else _positive(raw["minDomains"], f"{path}.minDomains", faults)
    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    keys = texts(raw.get("matchLabelKeys"), f"{path}.matchLabelKeys", faults)
    affinity = _honors(raw.get("nodeAffinityPolicy"), f"{path}.nodeAffinityPolicy", faults, default=True)
    taints = _honors(raw.get("nodeTaintsPolicy"), f"{path}.nodeTaintsPolicy", faults, default=False)
    if skew is None or domains is None or selector is None or affinity is None or taints is None:
        return None
    return Spread(key, skew, _narrowed(selector, keys, Operator.IN, owner), domains, affinity, taints)


def _positive(raw: Any, path: str, faults: Faults) -> int | None:
    if isinstance(raw, int) and not isinstance(raw, bool) and 1 <= raw < 2**31:
        return raw
    faults.invalid(INVALID_SPREAD, path, "a whole number of at least 1 is required")
    return None


def _honors(raw: Any, path: str, faults: Faults, *, default: bool) -> bool | None:
    """Parse a node inclusion policy: True for Honor, False for Ignore, and None if it is malformed."""
    if raw is None:
        return default
    if raw in ("Honor", "Ignore"):
        return bool(raw == "Honor")
    faults.unsupported(path, raw)
    return None


# --- untyped values --------------------------------------------------------------------------------------------------


def mapping(raw: Any, path: str, faults: Faults) -> Mapping[str, Any]:
    """Return `raw` as a mapping. Null gives {}. Any other type gives {} and is reported to `faults`."""
    if raw is None or isinstance(raw, dict):
        return raw or {}
    faults.unsupported(path, raw)
    return {}


def texts(raw: Any, path: str, faults: Faults) -> tuple[str, ...]:
    """Return a list of strings as a tuple. Null gives (). Anything else gives () and is reported to `faults`."""
    if raw is None:
        return ()
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return ()
    for index, value in enumerate(raw):
        if not isinstance(value, str):
            faults.unsupported(f"{path}[{index}]", value)
            return ()
    return tuple(raw)


def _entries(direction: Mapping[str, Any], path: str, faults: Faults) -> list[tuple[Any, str]]:
    """Like `_listed`, for the field of `direction` that the last part of `path` names."""
    _, _, field_name = path.rpartition(".")
    return _listed(direction.get(field_name), path, faults)


def _listed(raw: Any, path: str, faults: Faults) -> list[tuple[Any, str]]:
    """Return the entries of a list, each with its own path. A value that is no list, or is too long, is reported."""
    if raw is None:
        return []
    if not isinstance(raw, list):
        faults.unsupported(path, raw)
        return []
    if len(raw) > _MAX_TERMS:
        faults.unsupported(path, f"{len(raw)} entries, more than {_MAX_TERMS}")
        return []
    return [(entry, f"{path}[{index}]") for index, entry in enumerate(raw)]
