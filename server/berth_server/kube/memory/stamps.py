"""Shifts all timestamps of a cluster by the same amount, so that their ages stay the same.

Following the Kubernetes API conventions, a timestamp is an RFC 3339 value in a field whose name ends in Time or
Timestamp.

`--play` uses this to run a saved cluster on the real clock. A heartbeat that was 3 s old when the cluster was saved is
then 3 s old at the start.
"""

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from berth_server.kube.memory.manifest_object import Verbatim
from berth_server.kube.memory.manifests import LoadedCluster
from berth_server.objects.timestamps import format_time, parse_time


def shift_cluster_to(cluster: LoadedCluster, now: datetime) -> LoadedCluster:
    """Return the cluster with its timestamps shifted so that its time is `now`, and with a running clock."""
    offset = now - cluster.as_of
    origin = f"its timestamps were moved from {format_time(cluster.as_of)} to the present"
    objects = [_shift_timestamps(raw, offset) for raw in cluster.objects]
    return replace(cluster, objects=objects, as_of=now, as_of_origin=origin, live=True)


def _shift_timestamps(value: Any, offset: timedelta, field: str = "") -> Any:
    """Return a copy of a JSON value with its timestamps shifted. `field` is the key under which the value stands."""
    match value:
        # An object that is still the bytes of its file is decoded first.
        case Verbatim():
            return _shift_timestamps(value.whole(), offset)
        case dict():
            return {key: _shift_timestamps(member, offset, key) for key, member in value.items()}
        case list():
            return [_shift_timestamps(member, offset) for member in value]
        case str() if field.endswith(("Time", "Timestamp")):
            return _shift_timestamp(value, offset)
    return value


def _shift_timestamp(text: str, offset: timedelta) -> str:
    instant = parse_time(text)
    if instant is None:
        return text
    try:
        return format_time(instant + offset)
    except OverflowError:
        # A timestamp at the end of the calendar means "never", so keep it.
        return text
