"""runtimed, the agent in each Runtime Pod. It sends heartbeats, and claims and executes the Runs of its Pod."""

from collections import defaultdict
from dataclasses import dataclass, field
from math import inf
from typing import Final, NamedTuple

from berth.durations import parse_duration
from testkit.kruntimes import scripts, statuses
from testkit.kruntimes.controller import (
    JSON,
    Cache,
    Change,
    Controller,
    is_deleted,
    name_of,
    phase_of,
    status_of,
    timestamp,
    uid_of,
)
from testkit.kruntimes.workflows import STEP_LABEL

HEARTBEAT_SECONDS: Final = 5.0
HEARTBEAT: Final = "kruntimes.io/RuntimedReady"
_CLAIM_RETRY_SECONDS: Final = 1.0
_OWN_POD: Final = ""
"""The name under which the heartbeat is queued. No Run has it."""
_BROKEN: Final = scripts.Result(1.0, has_failed=True)
_IDLE_TIMEOUTS: Final = {"session": "leaseTimeoutSeconds", "function": "idleTimeoutSeconds"}


class Start(NamedTuple):
    """One attempt of a Run has begun on a Pod."""

    run: str
    attempt: int
    pod: str
    at: float


@dataclass
class Journal:
    """What has really happened on the Pods, whatever the objects say."""

    starts: list[Start] = field(default_factory=list)
    missed_files: list[str] = field(default_factory=list)
    """The Runs that did not find a file in their workspace."""
    interrupted: list[str] = field(default_factory=list)
    """The Runs that had yet to end when their Pod went, or that were assigned to it afterwards."""


@dataclass
class _Execution:
    """A Run that has a slot. Between two attempts it has no `result`, and `ends_at` is when the next one begins."""

    uid: str
    mode: str
    ends_at: float
    result: scripts.Result | None
    deadline: float = inf


class Runtimed(Controller):
    """Lives from the start of its Pod until SIGTERM, at which it waits for no Run and writes nothing."""

    def __init__(self, cache: Cache, pod: JSON, journal: Journal) -> None:
        super().__init__(cache)
        self.pod_name = name_of(pod)
        self.pod_uid = uid_of(pod)
        self.is_healthy = True
        """Without a healthy runtime, nothing is claimed. The heartbeats go on."""
        self.fails_runs = False
        self.failing_step = ""
        """The steps of this name fail, as builds do on a Pod that still passes checkouts."""
        self.failure = _BROKEN
        """How these Runs end."""
        self.executions: dict[str, _Execution] = {}
        # runtimed gets its slots as an argument, so a later change of the annotation means nothing to it.
        self._slots = slots_of(pod)
        self.files: dict[str, set[str]] = defaultdict(set)
        self._journal = journal
        self.wake(_OWN_POD)

    def observe(self, change: Change) -> None:
        """Only this compares the Run's Pod, and only by its name. `reconcile` does not."""
        name = name_of(change.thing)
        if change.kind == "Run":
            if status_of(change.thing).get("assignedPod") == self.pod_name or name in self.executions:
                self.wake(name)
        elif change.kind == "PersistentWorkspace" and change.is_gone:
            self.files.pop(name, None)

    async def reconcile(self, name: str) -> None:
        if name == _OWN_POD:
            await self._send_heartbeat()
            return

        run = self.cache.get("Run", name)
        execution = self.executions.get(name)
        is_active = not is_deleted(run) and phase_of(run) in statuses.STARTED
        if execution and not (is_active and uid_of(run) == execution.uid):
            del self.executions[name]

        if is_deleted(run):
            if run and statuses.has_finalizer(run):
                await self.cache.update(statuses.without_finalizer(run))
        elif phase_of(run) in ("Pending", *statuses.ENDED):
            return
        elif run["spec"].get("termination", {}).get("mode") == "Immediate":
            await self._end(run, "Cancelled")
        elif phase_of(run) == "Scheduled":
            await self._claim(run)
        else:
            await self._follow(run)

    async def _send_heartbeat(self) -> None:
        pod = self.cache.get("Pod", self.pod_name)
        others = [each for each in status_of(pod).get("conditions", ()) if each["type"] != HEARTBEAT]
        heartbeat = {"type": HEARTBEAT, "status": "True", "lastProbeTime": timestamp(self.now())}
        await self.cache.set_status(pod, status_of(pod) | {"conditions": [*others, heartbeat]})
        self.wake(_OWN_POD, HEARTBEAT_SECONDS)

    async def _claim(self, run: JSON) -> None:
        mode = statuses.mode_of(run)
        if not self._can_take(mode):
            self.wake(name_of(run), _CLAIM_RETRY_SECONDS)
            return
        if mode != "task" and not statuses.has_finalizer(run):
            metadata = run["metadata"] | {"finalizers": [*run["metadata"].get("finalizers", ()), statuses.FINALIZER]}
            run = await self.cache.update(run | {"metadata": metadata, "spec": as_go_writes(run["spec"])})
        self._begin(await self.cache.set_status(run, statuses.claimed(run, self.now())))

    def _can_take(self, mode: str) -> bool:
        modes = [mode, *(each.mode for each in self.executions.values())]
        has_slot = len(modes) <= (1 if "session" in modes else self._slots)
        return self.is_healthy and has_slot

    def _begin(self, run: JSON) -> None:
        name = name_of(run)
        mode = statuses.mode_of(run)
        now = self.now()
        is_broken = self.fails_runs or run["metadata"].get("labels", {}).get(STEP_LABEL) == self.failing_step
        result = self.failure if is_broken else self._execute(run)
        deadline = now + (parse_duration(run["spec"].get("timeout", "")) or inf)
        self.executions[name] = _Execution(uid_of(run), mode, now + result.seconds, result, deadline)
        self._journal.starts.append(Start(name, statuses.attempt_of(run), self.pod_name, now))
        if result.missed_file:
            self._journal.missed_files.append(name)
        self.wake(name)

    def _execute(self, run: JSON) -> scripts.Result:
        mode = statuses.mode_of(run)
        if mode != "task":  # nobody uses a played session or function, so it is idle from its start on
            return scripts.Result(run["spec"]["mode"][mode].get(_IDLE_TIMEOUTS[mode], inf))
        # runtimed makes the directory when a Run starts, wherever the workspace is bound.
        workspace = statuses.workspace_name_of(run)
        files = self.files[workspace] if workspace else set()
        return scripts.execute(run["spec"].get("source", {}).get("inline", ""), files)

    async def _follow(self, run: JSON) -> None:
        execution = self.executions.get(name_of(run))
        now = self.now()
        if execution is None:  # the Run has started elsewhere
            if statuses.mode_of(run) == "task":
                await self._fail_attempt(run, "ExecutionLost")
            else:
                self._begin(run)
        elif now >= min(execution.ends_at, execution.deadline):
            await self._end_attempt(run, execution)
        elif execution.mode != "task" and execution.result and not execution.result.has_failed:
            await self._serve(run, execution)
        else:
            self.wake(name_of(run), min(execution.ends_at, execution.deadline) - now)

    async def _serve(self, run: JSON, execution: _Execution) -> None:
        """Take a session or function to Ready, and a drained session through Finalizing."""
        is_drained = run["spec"].get("termination", {}).get("mode") == "Drain"
        if phase_of(run) == "Finalizing":
            await self._end(run, "Succeeded")
            return
        phase = "Finalizing" if is_drained and phase_of(run) == "Ready" else "Ready"
        await self.cache.set_status(run, status_of(run) | {"phase": phase})
        self.wake(name_of(run), min(execution.ends_at, execution.deadline) - self.now())

    async def _end_attempt(self, run: JSON, execution: _Execution) -> None:
        if execution.result is None:
            self._begin(run)
        elif execution.deadline < execution.ends_at and execution.mode == "task":
            await self._fail_attempt(run, "Timeout")
        elif execution.result.has_failed:
            await self._fail_attempt(run, "RuntimeError")
        else:
            await self._end(run, "Succeeded" if execution.mode == "task" else "Timeout")

    async def _fail_attempt(self, run: JSON, reason: str) -> None:
        if not statuses.may_retry(run, reason):
            await self._end(run, "Timeout" if reason == "Timeout" else "Failed", reason)
            return
        run = await self.cache.set_status(run, statuses.retried(run, self.now(), reason))
        next_attempt = self.now() + statuses.backoff_of(run)
        self.executions[name_of(run)] = _Execution(uid_of(run), statuses.mode_of(run), next_attempt, None)
        self.wake(name_of(run))

    async def _end(self, run: JSON, phase: str, reason: str = "") -> None:
        """The finalizer stays."""
        await self.cache.set_status(run, statuses.ended(run, self.now(), phase, reason))
        self.executions.pop(name_of(run), None)


def slots_of(pod: JSON) -> int:
    return int(pod["metadata"].get("annotations", {}).get("kruntimes.io/capacity.runs", 2))


def as_go_writes(spec: JSON) -> JSON:
    """Return a Run's spec after a round trip through Go's types. The CRD refuses it if that has changed anything."""
    written = {key: value for key, value in spec.items() if value != []}
    if spec.get("env"):
        written["env"] = [{key: value for key, value in variable.items() if value != ""} for variable in spec["env"]]
    if "timeout" in spec:
        written["timeout"] = _go_duration(spec["timeout"])
    if "retryPolicy" in spec:
        backoff = _go_duration(spec["retryPolicy"].get("backoff", "0s"))
        written["retryPolicy"] = spec["retryPolicy"] | {"backoff": backoff}
    if timeout := spec.get("mode", {}).get("session", {}).get("operationTimeout"):
        written["mode"] = {"session": spec["mode"]["session"] | {"operationTimeout": _go_duration(timeout)}}
    return written


def _go_duration(text: str) -> str:
    total = parse_duration(text)
    if 0 < total < 1:
        return f"{total * 1000:g}ms"
    minutes, seconds = divmod(total, 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours:g}h{minutes:g}m{seconds:g}s"
    return f"{minutes:g}m{seconds:g}s" if minutes else f"{seconds:g}s"
