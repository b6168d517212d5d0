"""Decodes from the manifest of a controller how it replaces its Pods, with the API server's defaults."""

import re
from dataclasses import replace
from typing import Final

import msgspec

from berth_server.api.simulation import IntOrPercent, Strategy, UpdatePolicy
from berth_server.rpc.codec.template import JSON, at
from berth_server.rpc.codec.violations import Violations

_NONE, _ONE, _QUARTER = IntOrPercent(0), IntOrPercent(1), IntOrPercent(25, is_percent=True)
_ROLLING: Final = {
    "Deployment": ("strategy", Strategy.RECREATE, UpdatePolicy(Strategy.ROLLING, _QUARTER, _QUARTER)),
    "StatefulSet": ("updateStrategy", Strategy.ON_DELETE, UpdatePolicy(Strategy.ROLLING, _NONE, _ONE, by_ordinal=True)),
    "DaemonSet": ("updateStrategy", Strategy.ON_DELETE, UpdatePolicy(Strategy.ROLLING, _NONE, _ONE)),
}
"""Kind -> the field of its strategy, the other type that it allows, and its default."""


def update_of(owner: JSON, field: str, check: Violations) -> UpdatePolicy:
    """Return the strategy of a manifest. A kind without a strategy recreates its Pods, or else keeps them."""
    kind, spec = str(owner.get("kind")), at(owner, "spec")
    keeps_pods = kind in ("ReplicaSet", "ReplicationController")
    if kind not in _ROLLING:
        return UpdatePolicy(Strategy.ON_DELETE if keeps_pods else Strategy.RECREATE)
    key, other, update = _ROLLING[kind]
    path, given = f"{field}.spec.{key}", at(spec, key).get("type") or Strategy.ROLLING.value
    if kind == "Deployment":
        update = replace(update, template=msgspec.json.encode(spec.get("template")))
    if given == other.value:
        return replace(update, strategy=other, max_surge=_NONE, max_unavailable=_NONE)
    if given != Strategy.ROLLING.value:
        check.add(f"{path}.type", f"must be {Strategy.ROLLING.value} or {other.value}")
    rolling, path = at(spec, key, "rollingUpdate"), f"{path}.rollingUpdate"
    surge = _NONE if update.by_ordinal else _limit(rolling, "maxSurge", update.max_surge, path, check)
    unavailable = _limit(rolling, "maxUnavailable", update.max_unavailable, path, check)
    if not surge.amount and not unavailable.amount:
        check.add(f"{path}.maxUnavailable", "must be above 0 if maxSurge is 0")
    if kind == "DaemonSet" and surge.amount and unavailable.amount:
        check.add(f"{path}.maxUnavailable", "must be set to 0 if maxSurge is above 0")
    partition = _limit(rolling, "partition", _NONE, path, check) if update.by_ordinal else _NONE
    return replace(update, max_surge=surge, max_unavailable=unavailable, partition=partition.amount)


def _limit(rolling: JSON, key: str, default: IntOrPercent, path: str, check: Violations) -> IntOrPercent:
    value = rolling.get(key)
    if type(value) is int and value >= 0:
        return IntOrPercent(value)
    allows_percent = key != "partition"
    if allows_percent and isinstance(value, str) and re.fullmatch(r"[0-9]{1,9}%", value):
        return IntOrPercent(int(value[:-1]), is_percent=True)
    if value is not None:
        check.add(
            f"{path}.{key}", f"must be an integer of at least 0{', or a percentage such as 25%' * allows_percent}"
        )
    return default
