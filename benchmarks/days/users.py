"""Submits a day's work as its users would, and records what becomes of each piece."""

from collections import deque
from typing import Final

from benchmarks.days.days import Class
from benchmarks.days.work import SESSIONS, WORKFLOWS, Work
from testkit.kruntimes import manifests, statuses
from testkit.kruntimes.controller import WORKSPACE, phase_of
from testkit.kruntimes.played import Kruntimes

SESSION_PATIENCE: Final = 60
"""After these seconds, the SDKs delete a session that is not Ready."""
_SESSION_TRIES: Final = 10


class Users:
    """Call `step` once a second."""

    def __init__(self, kruntimes: Kruntimes, work: list[Work]) -> None:
        self.coming = deque(work)
        self.open: list[Work] = []
        self._kruntimes = kruntimes
        self._began = kruntimes.cache.api.now()
        self._started_at: dict[str, int] = {}
        """When each Run last began its first attempt."""
        self._starts_seen = 0

    @property
    def are_waiting(self) -> bool:
        """Whether any work has yet to end. A function never ends, so it is enough that it serves."""
        unserved = (work for work in self.open if work.result != "done" and work.class_ is not Class.FAULTY)
        return bool(self.coming) or any(unserved)

    async def step(self, now: int) -> None:
        """Look at the open work, and submit what is due."""
        starts = self._kruntimes.journal.starts
        for start in starts[self._starts_seen :]:
            if start.attempt == 1:
                self._started_at[start.run] = round(start.at - self._began)
        self._starts_seen = len(starts)

        self.open = [work for work in self.open if await self._follow(work, now)]
        while self.coming and self.coming[0].at <= now:
            self.open.append(self.coming.popleft())
            await self._submit(self.open[-1])

    async def _submit(self, work: Work) -> None:
        """A person whose cache was lost with its Pod makes a new one."""
        kruntimes = self._kruntimes
        if name := statuses.workspace_name_of(work.manifest):
            workspace = kruntimes.cache.get(WORKSPACE, name)
            is_lost = workspace is not None and phase_of(workspace) == "Lost"
            if is_lost:
                await kruntimes.delete(WORKSPACE, name)
            if is_lost or workspace is None:
                await kruntimes.create(manifests.workspace(name))
        await kruntimes.create(work.manifest)

    async def _follow(self, work: Work, now: int) -> bool:
        """Record the result if there is one, and return whether the work is still open."""
        is_workflow = work.class_ in WORKFLOWS
        phase = phase_of(self._kruntimes.cache.all("WorkflowRun" if is_workflow else "Run")[work.name])
        if work.class_ in SESSIONS and phase in ("Pending", "Scheduled"):
            return await self._ask_again(work, now)

        has_ended = phase in statuses.ENDED
        # A played session ends when its lease does, as Timeout.
        if phase in ("Succeeded", "Timeout") or (phase == "Ready" and work.class_ is Class.FUNCTION):
            work.result = "done"
            started_at = now - work.seconds if is_workflow else self._started_at[work.name]
            work.waited = started_at - work.at
        else:
            work.result = "lost" if has_ended else "hung"
        return not has_ended

    async def _ask_again(self, session: Work, now: int) -> bool:
        """Replace a session that is late, and return False once its user gives up."""
        tries, rest = divmod(now - session.at, SESSION_PATIENCE)
        if rest:
            return True
        await self._kruntimes.delete("Run", session.name)
        if tries == _SESSION_TRIES:
            return False
        await self._kruntimes.create(session.manifest)
        return True
