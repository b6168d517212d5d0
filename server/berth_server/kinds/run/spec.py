"""Parses the spec of a Run into one hashable value.

A value that cannot be used is either unsupported (it may come from a newer CRD) or invalid (a user's mistake). An
invalid value fails the Run, but an unsupported value does not. If a spec has both, the parser reports the unsupported
value, because an older scheduler must never fail the Runs of a newer cluster.

The parser does not raise, but collects the problems in `faults`. `eligibility` decides what follows from a fault.
"""

import dataclasses
from collections.abc import Callable, Hashable
from fractions import Fraction
from functools import lru_cache
from typing import Final, NamedTuple, TypeVar

from berth.durations import parse_duration
from berth_server.kinds.run.messages import INVALID_RESOURCES, INVALID_WORKSPACE_REFERENCE
from berth_server.kinds.run.objects import REASONS_OF_LOST_POD, RUNS, TOPOLOGY_KEY, RunSpec
from berth_server.objects.faults import INVALID_AFFINITY, Fault, Faults, shown
from berth_server.objects.frozen import PSEUDONYM, Frozen, read_only
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_REQUEST, parse_quantity
from berth_server.objects.selectors import Selector, compile_selector

DEFAULT_BACKOFF_SECONDS: Final = 1.0

_SUPPORTED_WORKSPACE_TYPE: Final = {"kind": "PersistentWorkspace", "apiGroup": "kruntimes.io/v1alpha1"}
_MODES: Final = ("session", "function", "task")

T = TypeVar("T")
WeightedSelector = tuple[int, Selector]


class Session(Frozen):
    """Tells other Runs, in `Item.effects`, that a Run of the mode `session` has its Runtime Pod to itself."""


SESSION: Final = Session()


@read_only
class ParsedSpec:
    """The parsed spec of a Run. Equal specs share one object through a bounded cache.

    The four affinity fields hold only the terms that compile.
    """

    runtime: str
    requests: tuple[tuple[str, int], ...]
    """The nonzero requests in whole units, sorted by name. They always include `runs`.

    If any request is malformed, this is only `runs: 1`.
    """
    required_affinity: tuple[Selector, ...]
    required_anti: tuple[Selector, ...]
    preferred_affinity: tuple[WeightedSelector, ...]
    preferred_anti: tuple[WeightedSelector, ...]
    uncompiled_anti: int
    """The number of required anti-affinity terms that do not compile and therefore repel no Run."""
    workspace_name: str | None
    cancel_requested: bool
    """By `cancelRequested`, or since kruntimes 0.0.4 by `termination.mode: Immediate`. `Drain` does not cancel."""
    timeout_seconds: float | None
    """None if the Run has no timeout."""
    retry_backoff_seconds: float
    fault: Fault | None
    """The error that prevents the Run from being placed, if any."""
    metadata: tuple[str | int | None, ...] = dataclasses.field(default=(), metadata=PSEUDONYM)
    """The values of the Run's metadata that custom plugins read. `framework.metadata` adds them after parsing."""
    mode: str = ""
    """One of `task`, `session` and `function`, or empty if the Run has none of these."""
    ends_when_idle: bool = False
    """Whether the Run is a function with an idle timeout."""
    max_attempts: int = 1
    retries_lost_pod: bool = True
    """Whether the retry policy covers the deletion of the Run's Runtime Pod."""

    @property
    def is_exclusive(self) -> bool:
        """Whether the Run needs a Runtime Pod to itself."""
        return self.mode == "session"

    @property
    def effects(self) -> tuple[Hashable, ...]:
        """The rules through which a placed Run affects other Runs."""
        return (*self.required_anti, SESSION) if self.is_exclusive else self.required_anti

    @property
    def may_be_tied(self) -> bool:
        """See `Item.may_be_tied`."""
        return bool(self.workspace_name or self.required_affinity)

    @property
    def has_preferences(self) -> bool:
        """Whether the Run has a preferred term of affinity or of anti-affinity."""
        return bool(self.preferred_affinity or self.preferred_anti)


def parsed(item: Item) -> ParsedSpec:
    """Return the parsed spec of a Run."""
    spec: ParsedSpec = item.spec
    return spec


def parse_spec(spec: RunSpec) -> ParsedSpec:
    """Parse the untyped values of a Run's spec. Null fields count as absent. Never raises, for any JSON."""
    faults = Faults()
    runtime = typed_field(str, spec.runtime, "spec.runtime", faults) or ""
    requests = parse_requests(spec.resources, faults)

    raw_affinity = typed_field(dict, spec.affinity, "spec.affinity", faults) or {}
    affinity = compile_run_affinity(raw_affinity, "runAffinity", faults)
    anti_affinity = compile_run_affinity(raw_affinity, "runAntiAffinity", faults)

    workspace_name = _parse_workspace_name(spec.workspace, faults)
    cancel_requested = typed_field(bool, spec.cancel_requested, "spec.cancelRequested", faults) or False
    is_terminated = _is_terminated_at_once(spec.termination, faults)
    mode = _parse_mode(spec.mode, faults)
    timeout_seconds = duration_field(spec.timeout, "spec.timeout", faults) or None
    retry_policy = typed_field(dict, spec.retry_policy, "spec.retryPolicy", faults) or {}
    backoff_seconds = _parse_retry_backoff(retry_policy, faults)

    parsed_spec = ParsedSpec(
        runtime=runtime,
        requests=requests,
        required_affinity=affinity.required,
        required_anti=anti_affinity.required,
        preferred_affinity=affinity.preferred,
        preferred_anti=anti_affinity.preferred,
        uncompiled_anti=anti_affinity.malformed_required_count,
        workspace_name=workspace_name,
        cancel_requested=cancel_requested or is_terminated,
        timeout_seconds=timeout_seconds,
        retry_backoff_seconds=backoff_seconds,
        fault=faults.first(),
        mode=mode,
        ends_when_idle=mode == "function" and _has_idle_timeout(spec.mode[mode]),
        max_attempts=_max_attempts(retry_policy),
        retries_lost_pod=_retries_lost_pod(retry_policy),
    )
    return _intern(parsed_spec)


def _parse_workspace_name(raw: object, faults: Faults) -> str | None:
    path = "spec.workspace"
    workspace = typed_field(dict, raw, path, faults)
    if workspace is None:
        return None

    for field, supported_value in _SUPPORTED_WORKSPACE_TYPE.items():
        value = workspace.get(field)
        if value not in (None, "", supported_value):
            faults.unsupported(f"{path}.{field}", value)

    name = typed_field(str, workspace.get("name"), f"{path}.name", faults)
    if not name:
        faults.invalid(INVALID_WORKSPACE_REFERENCE, f"{path}.name", "a workspace needs a name")
        return None
    return name


def _is_terminated_at_once(raw: object, faults: Faults) -> bool:
    """Whether `spec.termination` cancels the Run. `Drain` does not: it lets a session finish, which needs a Pod."""
    termination = typed_field(dict, raw, "spec.termination", faults) or {}
    mode = termination.get("mode")
    if mode not in (None, "", "Immediate", "Drain"):
        faults.unsupported("spec.termination.mode", mode)
    return mode == "Immediate"


def _parse_mode(raw: object, faults: Faults) -> str:
    modes = typed_field(dict, raw, "spec.mode", faults) or {}
    for mode in _MODES:
        if modes.get(mode) is not None:
            return mode
    return ""


def _has_idle_timeout(function: object) -> bool:
    return isinstance(function, dict) and bool(function.get("idleTimeoutSeconds"))


def _max_attempts(retry_policy: dict[str, object]) -> int:
    """Return `maxAttempts`, or 1. Only a simulated drain reads this, so a malformed value is no fault."""
    attempts = retry_policy.get("maxAttempts")
    return int(attempts) if isinstance(attempts, int | float) and 1 < attempts <= MAX_REQUEST else 1


def _retries_lost_pod(retry_policy: dict[str, object]) -> bool:
    reasons = retry_policy.get("retryableReasons")
    if not reasons or not isinstance(reasons, list):
        return True  # without a list, every reason is retried
    return all(reason in reasons for reason in REASONS_OF_LOST_POD)


def _parse_retry_backoff(retry_policy: dict[str, object], faults: Faults) -> float:
    seconds = duration_field(retry_policy.get("backoff"), "spec.retryPolicy.backoff", faults)
    # kruntimes is written in Go, and writes "0s" for a backoff that is not set.
    return seconds or DEFAULT_BACKOFF_SECONDS


@lru_cache(maxsize=4096)
def _intern(spec: ParsedSpec) -> ParsedSpec:
    """Return an equal spec from the cache if there is one. Thousands of Runs often differ only in name."""
    return spec


# --- requests -----------------------------------------------------------------------------------------------------

DEFAULT_REQUESTS: Final = ((RUNS, 1),)


def parse_requests(raw_resources: object, faults: Faults) -> tuple[tuple[str, int], ...]:
    """Return the nonzero requests, sorted by name. They include `runs`, which is 1 unless the Run requests more.

    If any request is malformed, the result is DEFAULT_REQUESTS, so that the Run still occupies one of `runs`.

    Runs request whole units, such as `gpu: 1` or `memory: 2Gi`, but never `500m`.
    """
    resources = typed_field(dict, raw_resources, "spec.resources", faults)
    if resources is None:
        return DEFAULT_REQUESTS
    raw_requests = typed_field(dict, resources.get("requests"), "spec.resources.requests", faults) or {}

    requests: dict[str, int] = dict(DEFAULT_REQUESTS)
    has_malformed_request = False
    for name, raw_amount in raw_requests.items():
        units = _parse_units(raw_amount, f"spec.resources.requests.{name}", faults)
        if units is None:
            has_malformed_request = True  # go on, so that `faults` learns of every problem
        elif units > 0:
            requests[name] = units

    if has_malformed_request:
        return DEFAULT_REQUESTS
    return tuple(sorted(requests.items()))


def _parse_units(raw: object, path: str, faults: Faults) -> int | None:
    """Parse a request into whole units, or report a problem and return None."""
    if raw is None:
        return 0
    if isinstance(raw, bool | dict | list):
        faults.unsupported(path, raw)
        return None

    amount = _parse_amount(raw)
    if isinstance(amount, int) and 0 <= amount <= MAX_REQUEST:
        return amount
    faults.invalid(INVALID_RESOURCES, path, f"{shown(raw)} {_describe_problem(amount)}")
    return None


def _parse_amount(raw: object) -> int | Fraction | None:
    """Parse a JSON string or number. The result is a Fraction for an amount such as 500m, and None if malformed."""
    if isinstance(raw, str):
        return parse_quantity(raw)
    if isinstance(raw, int):
        return raw
    return parse_quantity(repr(raw))  # a float is parsed as its text


def _describe_problem(amount: int | Fraction | None) -> str:
    if amount is None:
        return "is not a quantity; write a whole number such as 1, 4k or 2Ki"
    if amount < 0:
        return "is negative; write 0 or more"
    if amount > MAX_REQUEST:
        return f"is larger than the maximum of {MAX_REQUEST}"
    return "is not a whole number; Run resources are counted in whole units"


# --- affinity -----------------------------------------------------------------------------------------------------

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
    """Compile one field of `spec.affinity`. `field_name` is "runAffinity" or "runAntiAffinity".

    The terms look like those of a Pod's affinity, but the only topology is the Runtime Pod.
    """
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


# --- single fields, whose JSON may have any type ------------------------------------------------------------------


def typed_field(expected_type: type[T], raw: object, path: str, faults: Faults) -> T | None:
    """Return `raw` if it has this type. Otherwise return None, and report a non-null value as unsupported."""
    if raw is None or isinstance(raw, expected_type):
        return raw
    faults.unsupported(path, raw)
    return None


def duration_field(raw: object, path: str, faults: Faults) -> float | None:
    """Parse a duration in seconds. A malformed or negative duration counts as absent and is not an error."""
    text = typed_field(str, raw, path, faults)
    if text is None:
        return None
    seconds = parse_duration(text)
    if seconds is None or seconds < 0:
        return None
    return seconds
