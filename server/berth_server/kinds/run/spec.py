"""Parses the spec of a Run into one hashable value.

A value that cannot be used is either unsupported (it may come from a newer CRD) or invalid (a user's mistake). An
invalid value fails the Run, but an unsupported value does not. If a spec has both, the parser reports the unsupported
value, because an older scheduler must never fail the Runs of a newer cluster. A Run whose requests cannot be parsed
still occupies `runs: 1`.

Each helper takes a `raw` JSON value and the `path` of its field. It does not raise, but adds any problem to `faults`.
`eligibility` decides what follows from a fault.
"""

import dataclasses
from collections.abc import Callable
from fractions import Fraction
from functools import lru_cache
from typing import Final, NamedTuple, TypeVar

from berth.durations import parse_duration
from berth_server.kinds.run.messages import INVALID_RESOURCES, INVALID_WORKSPACE_REFERENCE
from berth_server.kinds.run.objects import RunSpec
from berth_server.objects.faults import INVALID_AFFINITY, Fault, Faults, shown
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_REQUEST, parse_quantity
from berth_server.objects.read_only import read_only
from berth_server.objects.selectors import Selector, compile_selector
from berth_server.objects.sensitive import PSEUDONYM

T = TypeVar("T")
WeightedSelector = tuple[int, Selector]

RUNS: Final = "runs"
"""The resource that every Run requests. The default amount is 1."""

DEFAULT_REQUESTS: Final = ((RUNS, 1),)
DEFAULT_BACKOFF_SECONDS: Final = 1.0
TOPOLOGY_KEY: Final = "kruntimes.io/runtime-pod"

_WORKSPACE_KIND: Final = "PersistentWorkspace"
_WORKSPACE_GROUP: Final = "kruntimes.io/v1alpha1"
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_MAX_TERMS: Final = 32
_MAX_WEIGHT: Final = 100


@read_only
class ParsedSpec:
    """The parsed spec of a Run. Equal specs share one object through a bounded cache.

    The four affinity fields hold only the terms that compile.
    """

    runtime: str
    requests: tuple[tuple[str, int], ...]
    """The nonzero requests in whole units, sorted by name. They always include `runs`.

    If any request is malformed, this is `DEFAULT_REQUESTS`.
    """
    required_affinity: tuple[Selector, ...]
    required_anti: tuple[Selector, ...]
    preferred_affinity: tuple[WeightedSelector, ...]
    preferred_anti: tuple[WeightedSelector, ...]
    uncompiled_anti: int
    """The number of required anti-affinity terms that do not compile and therefore repel no Run."""
    workspace_name: str | None
    cancel_requested: bool
    timeout_seconds: float | None
    """None if the Run has no timeout."""
    retry_backoff_seconds: float
    fault: Fault | None
    """The error that prevents the Run from being placed, if any."""
    metadata: tuple[str | int | None, ...] = dataclasses.field(default=(), metadata=PSEUDONYM)
    """The values of the Run's metadata that custom plugins read. `framework.metadata` adds them after parsing."""


class _AffinityTerms(NamedTuple):
    """The terms of runAffinity or of runAntiAffinity. A term that does not compile is None."""

    required: list[Selector | None]
    preferred: list[WeightedSelector | None]


def parsed(item: Item) -> ParsedSpec:
    """Return the parsed spec of a Run."""
    spec: ParsedSpec = item.spec
    return spec


def parse_spec(spec: RunSpec) -> ParsedSpec:
    """Parse the untyped values of a Run's spec. Null fields count as absent. Never raises, for any JSON."""
    faults = Faults()
    runtime = _typed(str, spec.runtime, "spec.runtime", faults) or ""
    requests = _requests(spec.resources, faults)
    affinity = _typed(dict, spec.affinity, "spec.affinity", faults) or {}
    attracting = _terms(affinity, "runAffinity", faults)
    repelling = _terms(affinity, "runAntiAffinity", faults)
    workspace_name = _workspace_name(spec.workspace, faults)
    cancel_requested = _typed(bool, spec.cancel_requested, "spec.cancelRequested", faults) or False
    timeout = _seconds(spec.timeout, "spec.timeout", faults)
    retry_policy = _typed(dict, spec.retry_policy, "spec.retryPolicy", faults) or {}
    backoff = _seconds(retry_policy.get("backoff"), "spec.retryPolicy.backoff", faults)
    return _shared(
        ParsedSpec(
            runtime=runtime,
            requests=requests,
            required_affinity=_compiled(attracting.required),
            required_anti=_compiled(repelling.required),
            preferred_affinity=_compiled(attracting.preferred),
            preferred_anti=_compiled(repelling.preferred),
            uncompiled_anti=repelling.required.count(None),
            workspace_name=workspace_name,
            cancel_requested=cancel_requested,
            timeout_seconds=timeout or None,
            retry_backoff_seconds=backoff or DEFAULT_BACKOFF_SECONDS,  # the Go type writes "0s" for "not set"
            fault=faults.first(),
        )
    )


@lru_cache(maxsize=4096)
def _shared(parsed: ParsedSpec) -> ParsedSpec:
    """Intern the spec. Thousands of Runs often differ only in name."""
    return parsed


def _typed(kind: type[T], raw: object, path: str, faults: Faults) -> T | None:
    """Return `raw` if it has this type. Otherwise return None, and report a non-null value as unsupported."""
    if raw is None or isinstance(raw, kind):
        return raw
    faults.unsupported(path, raw)
    return None


def _seconds(raw: object, path: str, faults: Faults) -> float | None:
    """Parse a duration in seconds. A malformed or negative duration counts as absent and is not an error."""
    text = _typed(str, raw, path, faults)
    seconds = None if text is None else parse_duration(text)
    return seconds if seconds is not None and seconds >= 0 else None


# --- resources ---------------------------------------------------------------------------------------------------


def _requests(raw: object, faults: Faults) -> tuple[tuple[str, int], ...]:
    """Parse `spec.resources` into `ParsedSpec.requests`."""
    if raw is None:
        return DEFAULT_REQUESTS
    path = "spec.resources"
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return DEFAULT_REQUESTS
    named = _typed(dict, raw.get("requests"), f"{path}.requests", faults) or {}
    units = {name: _units(value, f"{path}.requests.{name}", faults) for name, value in named.items()}
    counts = {name: count for name, count in units.items() if count}
    if None in units.values():
        return DEFAULT_REQUESTS
    # A nonzero request for `runs` overrides the default.
    return tuple(sorted({RUNS: 1, **counts}.items()))


def _units(raw: object, path: str, faults: Faults) -> int | None:
    """Parse a request into whole units, or report an error and return None. A JSON float is parsed as its text."""
    amount: int | Fraction | None
    match raw:
        case None:
            return 0
        case str():
            amount = parse_quantity(raw)
        case bool() | dict() | list():
            faults.unsupported(path, raw)
            return None
        case int():
            amount = raw
        case _:
            amount = parse_quantity(repr(raw))
    # `parse_quantity` returns a Fraction for an amount such as 500m, and None for a malformed one.
    if isinstance(amount, int) and 0 <= amount <= MAX_REQUEST:
        return amount
    faults.invalid(INVALID_RESOURCES, path, f"{shown(raw)} {_problem(amount)}")
    return None


def _problem(amount: int | Fraction | None) -> str:
    if amount is None:
        return "is not a quantity; write a whole number such as 1, 4k or 2Ki"
    if amount < 0:
        return "is negative; write 0 or more"
    if amount > MAX_REQUEST:
        return f"is larger than the maximum of {MAX_REQUEST}"
    return "is not a whole number; Run resources are counted in whole units"


# --- affinity ----------------------------------------------------------------------------------------------------


def _terms(affinity: dict[str, object], name: str, faults: Faults) -> _AffinityTerms:
    """Compile the required and preferred terms of runAffinity or runAntiAffinity. A malformed term becomes None."""
    if not affinity:
        return _AffinityTerms([], [])
    path = f"spec.affinity.{name}"
    direction = _typed(dict, affinity.get(name), path, faults) or {}
    return _AffinityTerms(
        _each(_term, direction.get(_REQUIRED), f"{path}.{_REQUIRED}", faults),
        _each(_weighted_term, direction.get(_PREFERRED), f"{path}.{_PREFERRED}", faults),
    )


def _each(compile_term: Callable[[object, str, Faults], T], raw: object, path: str, faults: Faults) -> list[T]:
    """Compile each term of a list."""
    terms = _typed(list, raw, path, faults) or []
    if len(terms) > _MAX_TERMS:
        faults.unsupported(path, f"{len(terms)} terms, more than {_MAX_TERMS}")
    return [compile_term(term, f"{path}[{index}]", faults) for index, term in enumerate(terms)]


def _term(raw: object, path: str, faults: Faults) -> Selector | None:
    """Compile one affinity term, or return None if it cannot be used. The only topology is the Runtime Pod."""
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    selector = compile_selector(raw.get("labelSelector"), f"{path}.labelSelector", faults)
    key = raw.get("topologyKey")
    if key != TOPOLOGY_KEY:
        faults.unsupported(f"{path}.topologyKey", key)
        return None
    return selector


def _weighted_term(raw: object, path: str, faults: Faults) -> WeightedSelector | None:
    if not isinstance(raw, dict):
        faults.unsupported(path, raw)
        return None
    weight = _weight(raw.get("weight"), f"{path}.weight", faults)
    term = raw.get("runAffinityTerm")
    if term is None:
        faults.invalid(INVALID_AFFINITY, path, "a preferred term needs a runAffinityTerm")
        return None
    selector = _term(term, f"{path}.runAffinityTerm", faults)
    return None if weight is None or selector is None else (weight, selector)


def _weight(raw: object, path: str, faults: Faults) -> int | None:
    # In Python a bool is an int, but `true` is no weight.
    if raw is not None and (isinstance(raw, bool) or not isinstance(raw, int)):
        faults.unsupported(path, raw)
        return None
    if raw is None or not 1 <= raw <= _MAX_WEIGHT:
        faults.invalid(INVALID_AFFINITY, path, f"a weight is a whole number from 1 to {_MAX_WEIGHT}")
        return None
    return raw


def _compiled(terms: list[T | None]) -> tuple[T, ...]:
    return tuple(term for term in terms if term is not None)


# --- workspace ---------------------------------------------------------------------------------------------------


def _workspace_name(raw: object, faults: Faults) -> str | None:
    path = "spec.workspace"
    workspace = _typed(dict, raw, path, faults)
    if workspace is None:
        return None
    for field, known in (("kind", _WORKSPACE_KIND), ("apiGroup", _WORKSPACE_GROUP)):
        if workspace.get(field) not in (None, "", known):
            faults.unsupported(f"{path}.{field}", workspace[field])
    name = _typed(str, workspace.get("name"), f"{path}.name", faults)
    if not name:
        faults.invalid(INVALID_WORKSPACE_REFERENCE, f"{path}.name", "a workspace needs a name")
    return name or None
