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
_MAX_QUOTED_LENGTH: Final = 1024
"""The most characters that are quoted, as in events.k8s.io. A refusal by Pod Security needs most of them."""
CREATING: Final = "ContainerCreating"
FAILED_SCHEDULING: Final = "FailedScheduling"
_PULLING: Final = "Pulling"
"""Not a warning, but all that a kubelet says while it fetches a large image."""
_FAILED_CREATE: Final = REFUSED
"""The reason FailedCreate, with which a controller reports that it could not create a Pod."""
_SANDBOX: Final = "FailedCreatePodSandBox"
_OF_CONTAINERS: Final = (_PULLING, "Pulled", "Created", "Started")
_OF_VOLUMES: Final = ("FailedAttachVolume", "FailedMount", "FailedMapVolume")
_BEFORE_CONTAINERS: Final = (*_OF_VOLUMES, "NetworkNotReady", "FailedPrepareDynamicResources", _SANDBOX)
_BEFORE_BINDING: Final = (
    FAILED_SCHEDULING,
    "FailedBinding",
    "FailedResourceClaimCreation",
    "ProvisioningFailed",
    "ReservationGivenUp",
)
_ENDED_BY: Final[dict[str, tuple[str, ...]]] = {
    "FailedAttachVolume": ("SuccessfulAttachVolume",),
    "ProvisioningFailed": ("ProvisioningSucceeded",),
    _FAILED_CREATE: ("SuccessfulCreate", "Suspended"),
    _PULLING: ("Pulled", "Failed"),
    "Failed": ("Started",),
}
"""The reason of a warning -> the reasons of later Events that end it, for the same container, volume or object."""
_ATTEMPTS: Final = (FAILED_SCHEDULING, _FAILED_CREATE, _SANDBOX, "ProvisioningFailed")
"""Each such Event is the result of a whole attempt, and replaces that of the one before."""
_VOLUME: Final = re.compile(r'for volume "([^"]*)"')
_GENERATED_ID: Final = re.compile(r"[0-9a-f-]{16,}")
"""Matches an ID in a message, such as that of a request."""


def is_recent(event: Event, now: int) -> bool:
    """Whether its age allows the Event to be current. One without a time is from a handwritten file."""
    return not event.last_seen or now - event.last_seen <= _CURRENT_FOR


def current_warnings(events: Sequence[Event], now: int) -> Iterator[Event]:
    """Yield the current warnings among one object's Events, newest first. `events` has the oldest first."""
    later_events = _LaterEvents()
    for event in reversed(events):
        is_worth_quoting = event.type == "Warning" or event.reason == _PULLING
        if is_worth_quoting and is_recent(event, now) and not later_events.supersede(event):
            yield event
        later_events.add(event)


class _LaterEvents:
    """Sums up the Events of one object that are newer than the Event at hand."""

    def __init__(self) -> None:
        self._topics: set[Hashable] = set()
        self._reasons_and_parts: set[tuple[str | None, str]] = set()
        self._has_reached_sandbox = False

    def add(self, event: Event) -> None:
        self._topics.add(_topic_of(event))
        self._reasons_and_parts.add((event.reason, _container_or_volume(event)))
        self._has_reached_sandbox |= event.reason in (_SANDBOX, *_OF_CONTAINERS)

    def supersede(self, event: Event) -> bool:
        """Whether they repeat an older Event, or show that its trouble has ended."""
        if _topic_of(event) in self._topics:
            return True
        # A kubelet mounts the volumes, then creates the sandbox, and then the containers.
        if self._has_reached_sandbox and event.reason in _BEFORE_CONTAINERS:
            return True
        part = _container_or_volume(event)
        return any((reason, part) in self._reasons_and_parts for reason in _reasons_that_end(event))


def _reasons_that_end(event: Event) -> tuple[str, ...]:
    """Return the reasons of the later Events that end this one."""
    # A kubelet has one reason for a failed pull and for what fails after a pull.
    is_failed_pull = event.reason == "Failed" and "pull" in event.text.lower()
    if is_failed_pull:
        return ("Pulled",)
    return _ENDED_BY.get(event.reason or "", ())


def _container_or_volume(event: Event) -> str:
    """Return the container or the volume that the Event is about, or "" for the whole object."""
    if event.about.field_path:
        return event.about.field_path
    is_about_attaching = "Attach" in (event.reason or "")
    volume = _VOLUME.search(event.text)
    return volume[1] if volume and is_about_attaching else ""


def _topic_of(event: Event) -> Hashable:
    """Return what an Event shares with its repetitions, which may differ in the ID of a request."""
    if event.reason in _ATTEMPTS:
        return event.program, event.reason
    volumes = tuple(_VOLUME.findall(event.text))  # kept apart, because the name of a volume may contain an ID
    text_without_ids = _GENERATED_ID.sub("", event.text)
    return event.reason, volumes, text_without_ids


def is_outdated(event: Event, subject: ReportSubject, pod: Item) -> bool:
    """Whether the present state of a Pod, or of its claim or owner, shows that a warning no longer holds."""
    if event.reason == _FAILED_CREATE:
        return subject.has_all_pods
    if event.reason in _BEFORE_BINDING:
        return _is_bound(subject, pod)
    if event.reason in (*_BEFORE_CONTAINERS, _PULLING):
        return _is_past_container_creation(pod)
    return False


def _is_bound(subject: ReportSubject, pod: Item) -> bool:
    """Whether the subject is bound, if it is a volume claim. For any other subject, whether the Pod is."""
    facts = subject.stored.value if subject.stored else None
    if isinstance(facts, ClaimFacts):
        return bool(facts.volume)
    return pod.assigned


def _is_past_container_creation(pod: Item) -> bool:
    """Whether the kubelet reports that something later holds the Pod up, such as a CrashLoopBackOff."""
    stall = routing_of(pod).stall
    return stall is not None and stall.reason != CREATING


def plain_text(text: str | None) -> str:
    """Return another program's text as one bounded line without control characters."""
    # Cut first, so that a huge text costs little. `shortened` then cuts to the final length.
    beginning = (text or "")[: 2 * _MAX_QUOTED_LENGTH]
    printable = "".join(char if char.isprintable() else " " for char in beginning)
    return shortened(printable, _MAX_QUOTED_LENGTH)


def report_of(event: Event, now: int, meaning: ReportMeaning | None = None) -> Report:
    """Quote an Event."""
    default_meaning = ReportMeaning.PROGRESS if event.reason == _PULLING else ReportMeaning.WARNING
    age_seconds = max(now - event.last_seen, 0) // SECOND if event.last_seen else None
    return Report(
        meaning or default_meaning,
        source=plain_text(event.program),
        kind=plain_text(event.about.kind),
        name=plain_text(event.about.name),
        reason=plain_text(event.reason),
        message=plain_text(event.text),
        count=event.occurrences,
        age=age_seconds,
    )
