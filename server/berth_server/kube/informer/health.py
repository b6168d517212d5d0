"""Tracks whether one resource can be read, and logs its problems without repeating them.

When the API server goes down, every watch fails again and again. An API server that starts also answers 403 and 404 for
a moment. To keep the log readable, the outage is reported to the `OutageLog`, which all watches share. A quiet time
follows, in which the failures of this resource are not logged.

| a request fails with | what happens |
|---|---|
| no answer, or "try later" | it is reported as an outage, and the quiet time begins or is extended |
| the same, for an optional resource of a reachable API server | it is no outage; one quiet time, then it is logged |
| another error, while others report an outage | one quiet time, then it is logged |
| another error otherwise | it is logged, and again when its text changes or a minute has passed |

A success ends the quiet time. Apart from failures, one line is logged whenever the resource starts or stops counting as
empty because it is absent.
"""

from typing import Final

from berth_server.api.ports import KubeError, NotFoundError, RefusedError
from berth_server.kube.client.errors import is_outage
from berth_server.kube.informer.backoff import CAP_SECONDS
from berth_server.objects.clock import Clock
from berth_server.objects.followed import Absence, Api, Followed, Role
from berth_server.observability.logging import Log
from berth_server.observability.outage_log import SAY_AGAIN_SECONDS, OutageLog

_QUIET_SECONDS: Final = 2 * CAP_SECONDS
"""The length of the quiet time: twice the longest backoff."""


class _QuietTime:
    """The time in which failures are not logged. Once it has run out, only `extend` or a `reset` allows another."""

    def __init__(self, clock: Clock) -> None:
        self._monotonic = clock.monotonic
        self._end: float | None = None

    def is_running(self) -> bool:
        return self._end is not None and self._monotonic() < self._end

    def extend(self, now: float) -> None:
        """Be quiet for the full time from `now` on."""
        self._end = now + _QUIET_SECONDS

    def begin_once(self, now: float) -> None:
        """Like `extend`, unless a quiet time has begun since the last `reset`."""
        if self._end is None:
            self.extend(now)

    def reset(self) -> None:
        self._end = None


class ResourceHealth:
    """The age of one resource's data, and what has been logged about the resource. Times are monotonic seconds."""

    def __init__(self, followed: Followed, log: Log, clock: Clock) -> None:
        self._followed = followed
        self._kind = followed.kind
        self._outages = OutageLog.of(log)
        self._log: Log = self._outages  # it lowers warnings to info during an outage
        self._monotonic = clock.monotonic
        self.last_data_at = clock.monotonic()
        """When the API server last sent data. Until it has sent any, this is the time of the start."""
        self.absence: Absence | None = None
        """Why the resource counts as empty, or None if it can be listed."""
        self._logged_failure = ""
        """The last failure that was logged. It is empty once the resource can be read again."""
        self._logged_at = 0.0
        self._quiet_time = _QuietTime(clock)

    def age(self) -> float:
        """Return the seconds since the API server last sent data."""
        return self._monotonic() - self.last_data_at

    @property
    def is_quiet(self) -> bool:
        """Whether this is the quiet time after an outage."""
        return self._quiet_time.is_running()

    def record_success(self) -> None:
        """Record that the API server has answered: reset `age`, and end the reports of an outage or a failure."""
        self.last_data_at = self._monotonic()
        self._quiet_time.reset()
        self._outages.answered(self._kind)
        if self._logged_failure:
            self._logged_failure = ""
            self._log.info(f"{self._followed.api.resource} can be read again", kind=self._kind)

    def record_failure(self, error: KubeError, now: float) -> None:
        """Log a failed request, unless the failure is part of an outage."""
        if is_outage(error) and (self._is_required() or error.is_unreachable):
            self._outages.unanswered(self._kind, str(error))
            self._quiet_time.extend(now)
        elif is_outage(error):
            self._record_optional_resource_down(now)
        elif self._outages.in_outage:
            # Another watch or the election has noticed an outage, so this failure is probably a part of it.
            self._quiet_time.begin_once(now)

        if not self.is_quiet:
            # The API server has answered, although with an error, so this resource must not keep an outage going.
            self._outages.answered(self._kind)
            self._log_failure(error, now)

    def record_absence(self, absence: Absence | None, served_version: str) -> None:
        """Log one line when the resource becomes absent, and one when it is available again (`absence` is None)."""
        if absence is self.absence:
            return
        self.absence = absence

        api = self._followed.api
        limitation = self._followed.limitation
        if absence is Absence.NOT_SERVED:
            self._log.info(f"{api.resource} {api.version} is not served: it counts as empty", kind=self._kind)
        elif absence is Absence.FORBIDDEN:
            remedy = f"add list and watch on {api.resource} to Berth's ClusterRole"
            self._log.warning(f"cannot list {api.resource}, so {limitation}: {remedy}", kind=self._kind)
        elif absence is Absence.OTHER_VERSION:
            problem = f"{api.resource} is served only as {served_version}, which Berth cannot read"
            self._log.warning(f"{problem}, so {limitation}", kind=self._kind)
        else:
            self._log.info(f"{api.resource} is available now", kind=self._kind)

    def log_older_version(self, api: Api) -> None:
        """Log that the resource is read in an older API version than Berth declares."""
        self._log.info(f"reading {api.resource} as {api.version}", kind=self._kind)

    def _record_optional_resource_down(self, now: float) -> None:
        """Record that a reachable API server cannot serve an optional resource.

        Such a resource may fail alone, as when its conversion webhook is down. So the failure counts as an answer,
        which neither begins an outage nor prolongs one.
        """
        self._outages.answered(self._kind)
        if self._outages.in_outage:  # others report one, so the resource does not fail alone
            self._quiet_time.extend(now)
        else:
            self._quiet_time.begin_once(now)

    def _is_required(self) -> bool:
        """Whether Berth needs the resource. It needs the items that it schedules, even those of an addon, like Runs."""
        followed = self._followed
        if followed.role is Role.ITEM:
            return True
        return not followed.optional and not followed.addon

    def _log_failure(self, error: KubeError, now: float) -> None:
        message = self._describe_failure(error)
        is_reminder_due = now - self._logged_at >= SAY_AGAIN_SECONDS
        if message != self._logged_failure or is_reminder_due:
            self._logged_failure = message
            self._logged_at = now
            self._log.warning(message, kind=self._kind)

    def _describe_failure(self, error: KubeError) -> str:
        api = self._followed.api
        if isinstance(error, NotFoundError):
            problem = f"the API server has no {api.resource} of {api.group}/{api.version}"
            return f"{problem}: waiting until its CRD is installed"
        if isinstance(error, RefusedError) and error.reason == "Forbidden":
            return f"{error}: add list and watch on {api.resource} to Berth's ClusterRole"
        return str(error)
