"""Tells what has happened in one day: the pool minute by minute, and the work that has fared worst."""

from collections import Counter, defaultdict
from typing import Final

from benchmarks.days.days import Class
from benchmarks.days.pool import Pod, Pool
from benchmarks.days.work import WORKFLOWS, Work
from testkit.kruntimes.controller import JSON, condition_of, phase_of, seconds_at, status_of, uid_of
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.workflows import JOB_LABEL, UID_LABEL

_PERIOD_SECONDS: Final = 60
_MOST_LOSSES: Final = 5
_LEGEND: Final = "Runs on each Pod (S: a session, f: with a function, !: broken, <: leaving, -: not ready)"


class Story:
    """Call `step` once a second."""

    def __init__(self, kruntimes: Kruntimes, pool: Pool) -> None:
        self._kruntimes = kruntimes
        self._pool = pool
        self._lines = [f"second  Pending  {_LEGEND}"]
        self._numbers: dict[str, int] = {}
        """The Pods are numbered in the order of their creation."""

    def step(self, now: int) -> None:
        """Note the state of the pool once a minute."""
        for name in self._pool.pods:
            self._numbers.setdefault(name, len(self._numbers) + 1)
        if now % _PERIOD_SECONDS == 0:
            pending = Counter(self._kruntimes.phases().values())["Pending"]
            pods = "".join(f"{self._describe_pod(self._pool.pods.get(name)):4}" for name in self._numbers)
            self._lines.append(f"{now:6}  {pending:7}  {pods}".rstrip())

    def _describe_pod(self, pod: Pod | None) -> str:
        if pod is None:
            return ""
        runtimed = self._kruntimes.runtimeds.get(pod.name)
        if runtimed is None:
            return "-"
        modes = [each.mode for each in runtimed.executions.values()]
        is_leaving = any(pod.name in each.pods and each.began_at is not None for each in self._pool.removals)
        marks = {"f": "function" in modes, "!": pod.fault, "<": is_leaving}
        return ("S" if "session" in modes else str(len(modes))) + "".join(mark for mark in marks if marks[mark])

    def tell(self, work: list[Work]) -> str:
        """Return the story. Pod 1 is the first column."""
        lines = [*self._lines, ""]
        for removal in self._pool.removals:
            end = "never ended" if removal.seconds is None else f"took {removal.seconds} s"
            lines.append(f"The {removal.what} at {removal.began_at} s {end}.")
        if self._pool.paused_seconds:
            lines.append(f"Healthy Pods were paused for {self._pool.paused_seconds} s.")
        for class_ in Class:
            members = [each for each in work if each.class_ is class_ and class_ is not Class.FAULTY]
            undone = [each for each in members if each.result != "done"]
            done = sorted((each for each in members if each.result == "done"), key=lambda each: each.waited)
            lines += [self._describe_work(each) for each in (*undone[:_MOST_LOSSES], *done[-1:])]
        return "\n".join(lines)

    def _describe_work(self, work: Work) -> str:
        result = f"waited longest, {work.waited} s" if work.result == "done" else f"is {work.result}"
        if work.class_ in WORKFLOWS:
            detail = self._describe_workflow(work)
        else:
            run = self._kruntimes.cache.get("Run", work.name)
            detail = self._describe_run(run) if run else "its user gave up"
        return f"{work.name} came at {work.at} s and {result}: {detail}."

    def _describe_workflow(self, work: Work) -> str:
        cache = self._kruntimes.cache
        uid = uid_of(cache.all("WorkflowRun")[work.name])
        jobs: dict[str, list[JSON]] = defaultdict(list)
        for run in cache.all("Run").values():
            labels = run["metadata"].get("labels", {})
            if labels.get(UID_LABEL) == uid:
                jobs[labels[JOB_LABEL]].append(run)
        statuses = status_of(cache.all("WorkflowRun")[work.name]).get("jobs", {})
        for job, status in statuses.items():
            if any("runName" in step and not cache.get("Run", step["runName"]) for step in status["steps"]):
                return f"a step of job {job} was deleted"
        last_runs = {job: runs[-1] for job, runs in jobs.items()}
        if unsuccessful := [job for job, run in last_runs.items() if phase_of(run) != "Succeeded"]:
            job = unsuccessful[0]
            return f"step {len(jobs[job])} of job {job} is {self._describe_run(last_runs[job])}"

        pods = Counter(status_of(run)["assignedPod"] for run in last_runs.values())
        slowest = max(([_wait_of(run) for run in runs] for runs in jobs.values()), key=sum)
        placement = f"its jobs on each Pod were {', '.join(str(count) for _, count in pods.most_common())}"
        return f"{placement}, and the steps of one job waited {', '.join(map(str, slowest))} s"

    def _describe_run(self, run: JSON) -> str:
        status = status_of(run)
        pod = f" on Pod {self._numbers[status['assignedPod']]}" if status.get("assignedPod") else ""
        reason = condition_of(status, "Completed").get("reason") or status.get("message")
        return f"{phase_of(run)}{pod}" + (f" ({reason})" if reason and reason != phase_of(run) else "")


def _wait_of(run: JSON) -> int:
    return round(seconds_at(status_of(run)["startTime"]) - seconds_at(run["metadata"]["creationTimestamp"]))
