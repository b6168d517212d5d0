"""Parses the spec of a Run into one hashable value.

A value that cannot be used is either unsupported (it may come from a newer CRD) or invalid (a user's mistake). An
invalid value fails the Run, but an unsupported value does not. If a spec has both, the parser reports the unsupported
value, because an older scheduler must never fail the Runs of a newer cluster.

The parser does not raise, but collects the problems in `faults`. `eligibility` decides what follows from a fault.
"""

import dataclasses
from functools import lru_cache
from typing import Final

from berth_server.kinds.run.messages import INVALID_WORKSPACE_REFERENCE
from berth_server.kinds.run.objects import RunSpec
from berth_server.kinds.run.spec_affinity import WeightedSelector, compile_run_affinity
from berth_server.kinds.run.spec_fields import duration_field, typed_field
from berth_server.kinds.run.spec_requests import parse_requests
from berth_server.objects.faults import Fault, Faults
from berth_server.objects.item import Item
from berth_server.objects.read_only import read_only
from berth_server.objects.selectors import Selector
from berth_server.objects.sensitive import PSEUDONYM

DEFAULT_BACKOFF_SECONDS: Final = 1.0

_SUPPORTED_WORKSPACE_TYPE: Final = {"kind": "PersistentWorkspace", "apiGroup": "kruntimes.io/v1alpha1"}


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
    timeout_seconds: float | None
    """None if the Run has no timeout."""
    retry_backoff_seconds: float
    fault: Fault | None
    """The error that prevents the Run from being placed, if any."""
    metadata: tuple[str | int | None, ...] = dataclasses.field(default=(), metadata=PSEUDONYM)
    """The values of the Run's metadata that custom plugins read. `framework.metadata` adds them after parsing."""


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
    timeout_seconds = duration_field(spec.timeout, "spec.timeout", faults) or None
    backoff_seconds = _parse_retry_backoff(spec.retry_policy, faults)

    parsed_spec = ParsedSpec(
        runtime=runtime,
        requests=requests,
        required_affinity=affinity.required,
        required_anti=anti_affinity.required,
        preferred_affinity=affinity.preferred,
        preferred_anti=anti_affinity.preferred,
        uncompiled_anti=anti_affinity.malformed_required_count,
        workspace_name=workspace_name,
        cancel_requested=cancel_requested,
        timeout_seconds=timeout_seconds,
        retry_backoff_seconds=backoff_seconds,
        fault=faults.first(),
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


def _parse_retry_backoff(raw: object, faults: Faults) -> float:
    retry_policy = typed_field(dict, raw, "spec.retryPolicy", faults) or {}
    seconds = duration_field(retry_policy.get("backoff"), "spec.retryPolicy.backoff", faults)
    # kruntimes is written in Go, and writes "0s" for a backoff that is not set.
    return seconds or DEFAULT_BACKOFF_SECONDS


@lru_cache(maxsize=4096)
def _intern(spec: ParsedSpec) -> ParsedSpec:
    """Return an equal spec from the cache if there is one. Thousands of Runs often differ only in name."""
    return spec
