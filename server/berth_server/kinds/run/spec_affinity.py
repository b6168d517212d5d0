"""Compiles `runAffinity` and `runAntiAffinity` of a Run's spec to label selectors.

The terms look like those of a Pod's affinity, but the only topology is the Runtime Pod. Nothing here raises. A problem
is added to `faults`, either as unsupported (the value may come from a newer CRD) or as invalid (a user's mistake).
"""

from collections.abc import Callable
from typing import Final, NamedTuple, TypeVar

from berth_server.kinds.run.objects import TOPOLOGY_KEY
from berth_server.kinds.run.spec_fields import typed_field
from berth_server.objects.faults import INVALID_AFFINITY, Faults
from berth_server.objects.selectors import Selector, compile_selector

T = TypeVar("T")
WeightedSelector = tuple[int, Selector]

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_MAX_TERMS: Final = 32
_MAX_WEIGHT: Final = 100


class RunAffinityTerms(NamedTuple):
    """The terms of runAffinity or of runAntiAffinity that compile."""

    required: tuple[Selector, ...] = ()
    preferred: tuple[WeightedSelector, ...] = ()
    malformed_required_count: int = 0
    """The number of required terms that were left out because they do not compile."""


def compile_run_affinity(affinity: dict[str, object], field_name: str, faults: Faults) -> RunAffinityTerms:
    """Compile one field of `spec.affinity`. `field_name` is "runAffinity" or "runAntiAffinity"."""
    if not affinity:
        return RunAffinityTerms()
    path = f"spec.affinity.{field_name}"
    raw_terms = typed_field(dict, affinity.get(field_name), path, faults) or {}

    required = _compile_each(_compile_term, raw_terms.get(_REQUIRED), f"{path}.{_REQUIRED}", faults)
    preferred = _compile_each(_compile_weighted_term, raw_terms.get(_PREFERRED), f"{path}.{_PREFERRED}", faults)
    return RunAffinityTerms(
        required=tuple(term for term in required if term is not None),
        preferred=tuple(term for term in preferred if term is not None),
        malformed_required_count=required.count(None),
    )


def _compile_each(compile_term: Callable[[object, str, Faults], T], raw: object, path: str, faults: Faults) -> list[T]:
    terms = typed_field(list, raw, path, faults) or []
    if len(terms) > _MAX_TERMS:
        faults.unsupported(path, f"{len(terms)} terms, more than {_MAX_TERMS}")
    return [compile_term(term, f"{path}[{index}]", faults) for index, term in enumerate(terms)]


def _compile_term(raw: object, path: str, faults: Faults) -> Selector | None:
    """Compile one affinity term, or return None if it cannot be used."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None

    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    topology_key = raw.get("topologyKey")
    if topology_key != TOPOLOGY_KEY:
        faults.unsupported(f"{path}.topologyKey", topology_key)
        return None
    return selector


def _compile_weighted_term(raw: object, path: str, faults: Faults) -> WeightedSelector | None:
    """Compile one preferred term, or return None if it cannot be used."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None

    weight = _parse_weight(raw.get("weight"), f"{path}.weight", faults)
    raw_term = raw.get("runAffinityTerm")
    if raw_term is None:
        faults.invalid(INVALID_AFFINITY, path, "a preferred term needs a runAffinityTerm")
        return None

    selector = _compile_term(raw_term, f"{path}.runAffinityTerm", faults)
    if weight is None or selector is None:
        return None
    return weight, selector


def _parse_weight(raw: object, path: str, faults: Faults) -> int | None:
    # In Python a bool is an int, but `true` is no weight.
    if isinstance(raw, bool) or not isinstance(raw, int | None):
        faults.unsupported(path, raw)
        return None
    if raw is None or not 1 <= raw <= _MAX_WEIGHT:
        faults.invalid(INVALID_AFFINITY, path, f"a weight is a whole number from 1 to {_MAX_WEIGHT}")
        return None
    return raw
