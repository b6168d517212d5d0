"""Says where the time of one WorkflowRun or Run went, and who held the slots while it waited."""

from collections.abc import Mapping, Sequence

from berth_server.inspection.history.figures import between, holders, waits_of
from berth_server.inspection.history.jobs import JSON, PastJob, PastPool


def describe_build(
    own: Sequence[PastJob], created: float, pools: Mapping[str, tuple[PastPool, Sequence[PastJob]]]
) -> JSON:
    """Follow the jobs that decided the end of `own`. `pools` has each Runtime's pool and all its jobs, by name."""
    path = _longest_path(own)
    rows = []
    for job in path:
        runtime = job.spec["runtime"]
        pool, others = pools[runtime]
        names = {"job": job.name, "workflowRun": job.workflow, "runtime": runtime, "pod": job.steps[-1].pod}
        seconds = {"waitedSeconds": job.wait, "ranSeconds": round(sum(step.end - step.start for step in job.steps))}
        rows.append(names | between(job.created, job.end) | seconds | holders(others, pool, waits_of(job)))

    whole = between(min(created, path[0].created), path[-1].end)
    totals = {part: sum(row[part] for row in rows) for part in ("waitedSeconds", "ranSeconds")}
    return whole | totals | {"betweenStepsSeconds": max(whole["seconds"] - sum(totals.values()), 0), "path": rows}


def _longest_path(jobs: Sequence[PastJob]) -> list[PastJob]:
    """Go back from the job that ended last, each time to the one that ended last of those that it needed."""
    by_key = {job.key: job for job in jobs}
    path: list[PastJob] = []
    while jobs:
        path.append(max(jobs, key=lambda job: job.end))
        jobs = [by_key[need] for need in path[-1].needs if need in by_key]
    return path[::-1]
