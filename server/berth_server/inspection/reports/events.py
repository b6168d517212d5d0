"""Decides which Events are current, so that `answers` quotes no trouble that is over.

A warning from any component counts until it is an hour old, or until something shows that its trouble has ended. For
example, a FailedMount is over once a later Event says that an image is being pulled, because a kubelet mounts first.
The tables below list only such signs. So a warning with an unknown reason is quoted too.
"""

import re
from collections.abc import Hashable, Iterator, Sequence
from typing import Final

from berth_server.api.explanation import Report, ReportMeaning
from berth_server.inspection.reports.subjects import ReportSubject
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.reports import shortened
from berth_server.kinds.pod.volumes.facts import ClaimFacts
from berth_server.objects.advice import REFUSED
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.reports import Event

_CURRENT_FOR: Final = 3600 * SECOND
"""The API server's default lifetime of an Event. A shorter time would lose the warnings that are never repeated."""
_LONGEST: Final = 1024
"""The most characters that are quoted, as in events.k8s.io. A refusal by Pod Security needs most of them."""
CREATING: Final = "ContainerCreating"
FAILED_SCHEDULING: Final = "FailedScheduling"
_PULLING: Final = "Pulling"
"""Not a warning, but all that a kubelet says while it fetches a large image."""
_SANDBOX: Final = "FailedCreatePodSandBox"
_OF_CONTAINERS: Final = (_PULLING, "Pulled", "Created", "Started")
_OF_VOLUMES: Final = ("FailedAttachVolume", "FailedMount", "FailedMapVolume")
_BEFORE_CONTAINERS: Final = (*_OF_VOLUMES, "NetworkNotReady", "FailedPrepareDynamicResources", _SANDBOX)
_BEFORE_BINDING: Final = (FAILED_SCHEDULING, "FailedBinding", "FailedResourceClaimCreation", "ProvisioningFailed")
_ENDED_BY: Final[dict[str, tuple[str, ...]]] = {
    "FailedAttachVolume": ("SuccessfulAttachVolume",),
    "ProvisioningFailed": ("ProvisioningSucceeded",),
    REFUSED: ("SuccessfulCreate", "Suspended"),
    _PULLING: ("Pulled", "Failed"),
    "Failed": ("Started",),
}
"""The reason of a warning -> the reasons of later Events that end it, for the same container, volume or object."""
_ATTEMPTS: Final = (FAILED_SCHEDULING, REFUSED, _SANDBOX, "ProvisioningFailed")
"""Each such Event is the result of a whole attempt, and replaces that of the one before."""
_VOLUME: Final = re.compile(r'for volume "([^"]*)"')
_GENERATED: Final = re.compile(r"[0-9a-f-]{16,}")
"""Matches an ID in a message, such as that of a request."""


def is_recent(event: Event, now: int) -> bool:
    """Whether its age allows the Event to be current. One without a time is from a handwritten file."""
    return not event.last_seen or now - event.last_seen <= _CURRENT_FOR


def current(events: Sequence[Event], now: int) -> Iterator[Event]:
    """Yield the current warnings among one object's Events, newest first. `events` has the oldest first."""
    # The walk goes from the newest Event to the oldest. These describe the Events after the one at hand.
    later_topics: set[Hashable] = set()
    later_reasons: set[tuple[str | None, str]] = set()
    has_reached_sandbox = False
    for event in reversed(events):
        part = _part(event)
        topic = _topic(event)
        is_ended = any((reason, part) in later_reasons for reason in _ended_by(event))
        is_passed = has_reached_sandbox and event.reason in _BEFORE_CONTAINERS
        is_wanted = event.type == "Warning" or event.reason == _PULLING
        if is_wanted and is_recent(event, now) and not (is_ended or is_passed or topic in later_topics):
            yield event
        later_topics.add(topic)
        later_reasons.add((event.reason, part))
        # A kubelet mounts the volumes, then creates the sandbox, and then the containers.
        has_reached_sandbox |= event.reason in (_SANDBOX, *_OF_CONTAINERS)


def _ended_by(event: Event) -> tuple[str, ...]:
    """Return the reasons of the later Events that end this one."""
    # A kubelet has one reason for a failed pull and for what fails after a pull.
    is_failed_pull = event.reason == "Failed" and "pull" in event.text.lower()
    return ("Pulled",) if is_failed_pull else _ENDED_BY.get(event.reason or "", ())


def _part(event: Event) -> str:
    """Return the container or the volume that the Event is about, or "" for the whole object."""
    if event.about.field_path:
        return event.about.field_path
    volume = _VOLUME.search(event.text)
    return volume[1] if volume and "Attach" in (event.reason or "") else ""


def _topic(event: Event) -> Hashable:
    """Return what an Event shares with its repetitions, which may differ in the ID of a request."""
    if event.reason in _ATTEMPTS:
        return event.program, event.reason
    return event.reason, tuple(_VOLUME.findall(event.text)), _GENERATED.sub("", event.text)


def is_outdated(event: Event, subject: ReportSubject, pod: Item) -> bool:
    """Whether the present state of a Pod, or of its claim or owner, shows that a warning no longer holds."""
    stored = subject.stored  # the claim or the owner, as the state has it
    stall = routing_of(pod).stall  # what the kubelet reports as holding the Pod up, if anything
    if event.reason == REFUSED:  # a controller's FailedCreate
        return subject.has_all_pods
    if event.reason in _BEFORE_BINDING:
        claim = stored.value if stored else None
        # The warning is over once the claim, or else the Pod, is bound.
        return bool(claim.volume) if isinstance(claim, ClaimFacts) else pod.assigned
    has_containers = stall is not None and stall.reason != CREATING
    return has_containers and event.reason in (*_BEFORE_CONTAINERS, _PULLING)


def plain_text(text: str | None) -> str:
    """Return another program's text as one bounded line without control characters."""
    # Cut first, so that a huge text costs little. `shortened` then cuts to the final length.
    printable = "".join(char if char.isprintable() else " " for char in (text or "")[: 2 * _LONGEST])
    return shortened(printable, _LONGEST)


def report_of(event: Event, now: int, meaning: ReportMeaning | None = None) -> Report:
    """Quote an Event."""
    return Report(
        meaning or (ReportMeaning.PROGRESS if event.reason == _PULLING else ReportMeaning.WARNING),
        source=plain_text(event.program),
        kind=plain_text(event.about.kind),
        name=plain_text(event.about.name),
        reason=plain_text(event.reason),
        message=plain_text(event.text),
        count=event.occurrences,
        age=max(now - event.last_seen, 0) // SECOND if event.last_seen else None,
    )
