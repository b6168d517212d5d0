"""Plays Runs through the replay of `berth history`."""

from benchmarks.waits.work import Job, Starts, Work
from berth_server.app.embedded.history.replay import replay
from berth_server.config.file import Config
from berth_server.inspection.history.jobs import PastJob, PastPool, PastStep
from berth_server.objects.priority_classes import PRIORITY_LABEL, BasePriorityClass
from berth_server.objects.resources import ObjectMeta

_ORIGIN = 1_767_225_600
"""Any date will do, but the scheduler takes the time 0 for an unknown one."""


def replay_runs(work: Work, config: Config) -> Starts:
    """Return when Berth starts each Run."""
    pool = PastPool("ns", "py", len(work.hosts), {"runs": work.units})
    classes = [BasePriorityClass(ObjectMeta(f"p{value}"), value) for value in {job.priority for job in work.jobs}]
    jobs = [_as_recorded(str(number), job, work.end, config.share_by) for number, job in enumerate(work.jobs)]
    played = zip(work.jobs, (job.steps[0] for job in replay(jobs, pool, classes, config)), strict=True)
    return {job: round(run.start - _ORIGIN) for job, run in played if run.pod and run.start - _ORIGIN <= work.end}


def _as_recorded(name: str, job: Job, end: float, team_label: str) -> PastJob:
    slots = 1 if job.mode == "session" else job.units
    spec = {"runtime": "py", "mode": {job.mode: {}}, "resources": {"requests": {"runs": slots}}}
    labels = {PRIORITY_LABEL: f"p{job.priority}"} | ({team_label: job.team} if team_label and job.team else {})
    created = _ORIGIN + job.submitted
    run = PastStep(name, created, created, created + min(job.seconds, end), pod="any")
    return PastJob(name, name, "ns", spec, [run], labels, is_plain=job.units == 1)
