"""Submits a day's work as its users would, and records what becomes of each piece."""

from collections import deque
from typing import Final

from benchmarks.days.days import Class
from benchmarks.days.work import SESSIONS, WORKFLOWS, Work
from testkit.kruntimes import manifests, statuses
from testkit.kruntimes.controller import WORKSPACE, name_of, phase_of
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.workflows import run_name

SESSION_PATIENCE: Final = 60
"""After these seconds, the SDKs delete a session that is not Ready."""
_SESSION_TRIES: Final = 10
_UNFINISHED_STEADY_TASKS: Final = 30


class Users:
    """Call `step` once a second."""

    def __init__(self, kruntimes: Kruntimes, work: list[Work]) -> None:
        self.coming = deque(each for each in work if each.class_ is not Class.STEADY_TASK)
        self._steady = deque(each for each in work if each.class_ is Class.STEADY_TASK)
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
        return bool(self.coming or self._steady) or any(unserved)

    async def step(self, now: int) -> None:
        """Look at the open work, and submit what is due."""
        starts = self._kruntimes.journal.starts
        for start in starts[self._starts_seen :]:
            if start.attempt == 1:
                self._started_at[start.run] = round(start.at - self._began)
        self._starts_seen = len(starts)

        self.open = [work for work in self.open if await self._follow(work, now)]
        for work in self.open:
            if work.tasks:
                await self._play_steps(work)
        while self.coming and self.coming[0].at <= now:
            self.open.append(self.coming.popleft())
            await self._submit(self.open[-1])
        await self._refill(now)

    async def _refill(self, now: int) -> None:
        unfinished = sum(work.class_ is Class.STEADY_TASK for work in self.open)
        for _ in range(_UNFINISHED_STEADY_TASKS - unfinished):
            if self._steady and self._steady[0].at <= now:
                self.open.append(self._steady.popleft())
                self.open[-1].at = now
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

    async def _play_steps(self, work: Work) -> None:
        """Do what the scripts of a job do: the first step submits tasks, and the second ends after them."""
        kruntimes = self._kruntimes
        executing = kruntimes.executing()
        names = {name_of(task) for task in work.tasks}
        second_step = run_name(work.name, "job", "s1")
        if run_name(work.name, "job", "s0") in executing and names.isdisjoint(kruntimes.phases()):
            for task in work.tasks:
                await kruntimes.create(task)
        elif second_step in executing and names.isdisjoint(kruntimes.unfinished()):
            kruntimes.finish(second_step)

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
