"""Reads and updates `status.conditions` as raw JSON, leaving the conditions of other controllers untouched.

A JSON merge patch replaces a whole list. A patch with only Berth's condition would delete the others, and a patch built
from a partial struct would drop the keys that this version does not know.
"""

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

import msgspec

from berth_server.objects.frozen import Frozen
from berth_server.objects.timestamps import format_time, micros

TRUE: Final = "True"
FALSE: Final = "False"
SCHEDULER_ERROR: Final = "SchedulerError"
"""The reason of a condition after an attempt that failed with an error."""
_COUNTS: Final = re.compile(r"[0-9]+")


class OwnCondition(Frozen):
    """A condition that Berth sets. `status` is True, False or Unknown, as Kubernetes spells them.

    A `final` condition is never changed again once it is True. A condition that `observes` gets the object's
    generation as its `observedGeneration`.
    """

    type: str
    status: str
    reason: str
    message: str = ""
    final: bool = False
    observes: bool = False


class _Object(msgspec.Struct):
    """Any JSON object."""


_LIST: Final = msgspec.json.Decoder(list[_Object] | None)


def check_conditions(raw: msgspec.Raw) -> None:
    """Raise msgspec.ValidationError, with the field's path, unless `raw` is a list of objects or null.

    Conditions are kept as raw JSON to preserve unknown keys, so the decoder does not validate their shape.
    """
    try:
        _LIST.decode(raw)
    except msgspec.ValidationError as error:
        # msgspec ends a message with a path such as " - at `$[0]`", unless the whole value is wrong.
        problem, _, location = str(error).partition(" - at `$")
        inner_path = location.removesuffix("`")
        raise msgspec.ValidationError(f"{problem} - at `$.status.conditions{inner_path}`") from None


def read_conditions(raw: bytes) -> dict[str, OwnCondition]:
    """Return the conditions of `raw` (a JSON list, null or empty) by their type."""
    read = [
        OwnCondition(
            type=str(condition.get("type")),
            status=str(condition.get("status")),
            reason=str(condition.get("reason") or ""),
            message=str(condition.get("message") or ""),
        )
        for condition in _decode_conditions(raw)
    ]
    return {condition.type: condition for condition in read}


def transition_time(raw: bytes, of: str, status: str) -> int | None:
    """Return when the condition of type `of` changed to `status`, in wall microseconds.

    Return None if the condition is missing, has another status, or has no valid `lastTransitionTime`.
    """
    for condition in _decode_conditions(raw):
        stamp = condition.get("lastTransitionTime")
        if condition.get("type") == of and condition.get("status") == status and isinstance(stamp, str):
            return micros(stamp)
    return None


def with_own_conditions(
    raw: bytes, own: Iterable[OwnCondition], now: datetime, generation: int | None = None
) -> list[dict[str, Any]]:
    """Return all conditions of `raw` (a JSON list, null or empty), with Berth's `own` conditions set.

    The order is kept, and new conditions come last. `lastTransitionTime` moves only when a status changes (Kubernetes
    API conventions). `generation` is the object's `metadata.generation`.
    """
    conditions = _decode_conditions(raw)
    for wanted in own:
        stored = _find_by_type(conditions, wanted.type)
        if stored is None:
            stored = {}
            conditions.append(stored)
        if wanted.final and stored.get("status") == TRUE:
            continue
        _overwrite(stored, wanted, now)
        if wanted.observes and generation is not None:
            stored["observedGeneration"] = generation
    return conditions


def _find_by_type(conditions: list[dict[str, Any]], condition_type: str) -> dict[str, Any] | None:
    for condition in conditions:
        if condition.get("type") == condition_type:
            return condition
    return None


def _overwrite(stored: dict[str, Any], wanted: OwnCondition, now: datetime) -> None:
    """Set Berth's keys of a condition in place. Any other key stays."""
    keeps_status = stored.get("status") == wanted.status
    changed_at = stored.get("lastTransitionTime") if keeps_status else format_time(now)
    stored["type"] = wanted.type
    stored["status"] = wanted.status
    stored["reason"] = wanted.reason
    stored["message"] = wanted.message
    stored["lastTransitionTime"] = changed_at


def without_counts(message: str) -> str:
    """Return a message with its numbers masked, so that messages with the same reasons compare equal.

    For example, "0/3 nodes" and "0/4 nodes" both become "#/# nodes".
    """
    return _COUNTS.sub("#", message)


def _decode_conditions(raw: bytes) -> list[dict[str, Any]]:
    if not raw:
        return []
    return msgspec.json.decode(raw) or []
