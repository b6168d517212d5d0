"""Reads the API server's audit log: what each Pod of Berth requested, when, and with which result.

This evidence does not depend on Berth's own logs or metrics.
"""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

_WRITTEN: Final = frozenset({HTTPStatus.OK, HTTPStatus.CREATED})
_AUTHENTICATION_ERROR: Final = re.compile(r'"Unable to authenticate the request" err="(.*)"')


@dataclass(frozen=True, slots=True)
class Request:
    """A resource request. `pod`: the Pod whose token it used. `right`: (group, resource, verb). `at`: Unix time."""

    user: str
    pod: str
    right: tuple[str, str, str]
    target: str
    code: int
    at: float
    body: dict[str, Any]
    is_dry_run: bool = False

    @property
    def tries_to_bind(self) -> bool:
        """Whether it asked to assign a Run or bind a Pod."""
        tries = self.right[1] == "pods/binding" or bool(self.body.get("status", {}).get("assignedPod"))
        return tries and not self.is_dry_run

    @property
    def binds(self) -> bool:
        """Whether the API server confirmed such a request."""
        return self.tries_to_bind and self.code in _WRITTEN

    @property
    def holder(self) -> str | None:
        """The holder that it wrote to a Lease, empty if it released the Lease; None for any other request."""
        return self.body.get("spec", {}).get("holderIdentity") if self.code in _WRITTEN else None


@dataclass(frozen=True, slots=True)
class Handover:
    """A change of leader. `gap`: seconds from the last bind of the old one to the first bind of the new one."""

    gap: float
    released: bool


class AuditLog:
    """The audit log of a running API server. It omits the administrator's requests."""

    def __init__(self, path: Path, server_log: Path) -> None:
        self._path = path
        self._server_log = server_log
        self._offset = 0
        self._requests: list[Request] = []

    def requests(self) -> list[Request]:
        """Return all requests so far, in the order of their arrival."""
        with self._path.open("rb") as file:
            file.seek(self._offset)
            # The last line may be half written.
            *lines, _ = file.read().split(b"\n")
        self._offset += sum(len(line) + 1 for line in lines)
        self._requests += (_request(event) for event in map(json.loads, lines) if "objectRef" in event)
        return sorted(self._requests, key=lambda each: each.at)

    def refusals(self) -> list[str]:
        """Describe each request that failed authentication or authorization.

        The API server also records a 401 if the client hangs up while its token is checked, as a replica does at a
        deadline or at its exit. The audit events are the same, and only the server's own log has the cause.
        """
        requests = self.requests()
        forbidden = [each for each in requests if each.code == HTTPStatus.FORBIDDEN]
        unauthorized = [each for each in requests if each.code == HTTPStatus.UNAUTHORIZED]
        # The server logs the cause before it writes the event, so this order of reading misses none.
        causes = _AUTHENTICATION_ERROR.findall(self._server_log.read_text(errors="replace"))
        rejections = [cause for cause in causes if "context canceled" not in cause]
        if not rejections and len(unauthorized) <= len(causes):
            unauthorized = []
        return [f"{each.code} for {each.right} by {each.user or rejections}" for each in forbidden + unauthorized]


def is_one_bind(codes: Sequence[int]) -> bool:
    """Whether the answers to the binds of an item that is now bound show exactly one bind.

    A write that ends with a 5xx, such as a timeout, may have been applied all the same. Then none is confirmed.
    """
    confirmed = sum(code in _WRITTEN for code in codes)
    return confirmed == 1 or (not confirmed and any(code >= HTTPStatus.INTERNAL_SERVER_ERROR for code in codes))


def handovers(requests: Iterable[Request], since: float) -> Iterator[Handover]:
    """Yield the changes of leader after a Unix time. Fails if a Pod binds that does not hold the Lease."""
    holder, binder, bound_at, released = "", "", 0.0, False
    for request in requests:
        if request.holder is not None:
            holder = request.holder
            released |= not holder
        elif request.binds:
            assert holder.startswith(f"{request.pod}_"), f"{request.pod} bound {request.target}, and {holder!r} led"
            if holder != binder and bound_at > since:
                yield Handover(request.at - bound_at, released)
            binder, bound_at, released = holder, request.at, False


def _request(event: dict[str, Any]) -> Request:
    user, target = event["user"], event["objectRef"]
    resource = "/".join(target[key] for key in ("resource", "subresource") if key in target)
    return Request(
        user=user.get("username", ""),
        pod=user.get("extra", {}).get("authentication.kubernetes.io/pod-name", [""])[0],
        right=(target.get("apiGroup", ""), resource, event["verb"]),
        target="/".join(target.get(key, "") for key in ("resource", "namespace", "name")),
        code=event.get("responseStatus", {}).get("code", 0),
        at=datetime.fromisoformat(event["requestReceivedTimestamp"]).timestamp(),
        body=event.get("requestObject") or {},
        is_dry_run="dryRun=All" in event.get("requestURI", ""),
    )
