"""Builds the objects of an export. Times are seconds after midnight on 1 January 2026."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from click.testing import Result

from testkit.builders import ago, runtime_pod
from testkit.cli import berth
from testkit.kruntimes.controller import GROUP_VERSION, JSON

TEAM: Final = "berth.dev/team"
PRIORITY: Final = "berth.dev/priority-class"
UID: Final = "kruntimes.io/workflowrun-uid"
JOB: Final = "kruntimes.io/workflow-job"


def at(seconds: float) -> str:
    return ago(-seconds)


def past_run(
    name: str,
    created: float,
    start: float | None = None,
    end: float | None = None,
    *,
    pod: str = "p0",
    team: str = "",
    labels: Mapping[str, str] | None = None,
    namespace: str = "ns",
    by_berth: bool = False,
    status: JSON | None = None,
    **spec: Any,
) -> JSON:
    """Without a `start` it is Pending or Cancelled, and otherwise Running or Succeeded."""
    own_status: JSON = {"phase": "Pending" if end is None else "Cancelled"}
    if start is not None:
        message = f"assigned to {pod}" if by_berth else f"assigned to runtime pod {pod}"
        scheduled = {"type": "Scheduled", "status": "True", "reason": "Assigned", "message": message}
        own_status = {"phase": "Running" if end is None else "Succeeded", "assignedPod": pod, "startTime": at(start)}
        own_status["conditions"] = [scheduled | {"lastTransitionTime": at(start)}]
    if end is not None:
        own_status["completionTime"] = at(end)
    metadata = _metadata(name, namespace, created, {**({TEAM: team} if team else {}), **(labels or {})})
    content = {"spec": {"runtime": "py", "mode": {"task": {}}} | spec, "status": own_status | (status or {})}
    return {"apiVersion": GROUP_VERSION, "kind": "Run", "metadata": metadata} | content


def past_step(workflow: str, job: str, created: float, start: float | None, end: float | None, **options: Any) -> JSON:
    labels = {UID: f"ns-{workflow}", JOB: job, "kruntimes.io/workflow-step": f"s{created}"}
    run = past_run(
        f"{workflow}-{job}-{created}", created, start, end, labels=labels, workspace={"name": job}, **options
    )
    run["metadata"]["ownerReferences"] = [{"kind": "WorkflowRun", "name": workflow, "uid": f"ns-{workflow}"}]
    return run


def past_workflow(name: str, created: float, *, labels: Mapping[str, str] | None = None, **jobs: JSON) -> JSON:
    """A job's status may have `pre` and `workflowRunName`."""
    metadata = _metadata(name, "ns", created, labels or {})
    return {"apiVersion": GROUP_VERSION, "kind": "WorkflowRun", "metadata": metadata, "status": {"jobs": jobs}}


def pods(count: int, slots: int = 1, **capacity: int) -> list[JSON]:
    """Return the Runtime Pods p0, p1 and so on."""
    return [{"apiVersion": "v1"} | runtime_pod(f"p{n}", capacity={"runs": slots, **capacity}) for n in range(count)]


def _metadata(name: str, namespace: str, created: float, labels: Mapping[str, str]) -> JSON:
    identity = {"name": name, "namespace": namespace, "uid": f"{namespace}-{name}", "resourceVersion": "1"}
    return identity | {"creationTimestamp": at(created), "labels": dict(labels)}


def save(path: Path, objects: Iterable[JSON]) -> Path:
    """Write a list as `kubectl get -o json` does, but with one object on a line."""
    items = ",\n".join(json.dumps(each, separators=(",", ":")) for each in objects)
    path.write_text(f'{{"apiVersion": "v1", "kind": "List", "items": [\n{items}\n]}}\n')
    return path


class History:
    """Runs `berth history` on an export."""

    def __init__(self, folder: Path, objects: Sequence[JSON]) -> None:
        self.path = save(folder / "past.json", objects)

    def ask(self, *arguments: str) -> Result:
        return berth("history", *arguments, "--cluster", str(self.path))

    def report(self, *arguments: str) -> JSON:
        result = self.ask(*arguments, "-o", "json")
        assert result.stdout, result.stderr or result.exception
        return json.loads(result.stdout)

    def error(self, *arguments: str) -> str:
        """Return the last line of standard error, of a command that has failed without a traceback."""
        result = self.ask(*arguments)
        assert isinstance(result.exception, SystemExit), result.exception or result.stdout
        return result.stderr.splitlines()[-1]
