"""Chooses the current time of a cluster from files.

On the real clock, the heartbeats of Runtime Pods in yesterday's export would all have expired. So by default the
cluster's clock is stopped at the time when the files were probably written.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Final

from berth_server.kube.memory.errors import ManifestError
from berth_server.kube.memory.manifest_object import ManifestObject
from berth_server.objects.frozen import Frozen
from berth_server.objects.timestamps import parse_time

_USUAL_TIME_LENGTH: Final = 20
"""The length of a timestamp such as 2026-01-01T00:00:00Z."""


class ClusterTime(Frozen):
    """The cluster's current time, against which timestamps are compared. `origin` says how it was chosen.

    If `live` is true, the cluster's clock starts at this time and runs. Otherwise the clock is stopped.
    """

    instant: datetime
    origin: str
    live: bool = False


def parse_as_of(text: str, now: datetime) -> ClusterTime:
    """Parse the value of `--as-of`."""
    if text == "now":
        return ClusterTime(now, "--as-of now", live=True)
    instant = parse_time(text)
    if instant is None:
        raise ManifestError(f"--as-of: {text!r} is neither 'now' nor an RFC 3339 time such as 2026-01-01T00:00:00Z")
    return ClusterTime(instant, "--as-of")


def infer_time(objects: list[ManifestObject], now: datetime) -> ClusterTime:
    """Return the time of the newest heartbeat, or else of the newest creation, or else `now`."""
    if newest_heartbeat := _newest(_heartbeats(objects)):
        return newest_heartbeat
    if newest_creation := _newest(_creations(objects)):
        return newest_creation
    return ClusterTime(now, "now, the input has no timestamp")


def _newest(stamps: Iterable[ClusterTime]) -> ClusterTime | None:
    return max(stamps, key=lambda stamp: stamp.instant, default=None)


def _heartbeats(objects: list[ManifestObject]) -> Iterator[ClusterTime]:
    for manifest in objects:
        if not manifest.heartbeat:
            continue
        if instant := parse_time(manifest.heartbeat):
            yield ClusterTime(instant, f"the last heartbeat of {manifest.title}")


def _creations(objects: list[ManifestObject]) -> Iterator[ClusterTime]:
    """Yield the creation times that may be the newest. A deletionTimestamp is usually in the future, so is not used."""
    # Parsing every time would be slow. Times of the usual form are ordered like their text, so one of them is enough.
    usual_times = (manifest.created for manifest in objects if len(manifest.created) == _USUAL_TIME_LENGTH)
    newest_usual_time = max(usual_times, default="")
    for manifest in objects:
        is_usual = len(manifest.created) == _USUAL_TIME_LENGTH
        if is_usual and manifest.created != newest_usual_time:
            continue
        if instant := parse_time(manifest.created):
            yield ClusterTime(instant, f"the creation of {manifest.title}")
