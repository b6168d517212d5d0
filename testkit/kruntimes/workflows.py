"""The controller of WorkflowRuns. Each job gets a workspace at the start, and each step is a Run in that workspace."""

from hashlib import sha256
from random import Random
from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    GROUP_VERSION,
    JSON,
    WORKSPACE,
    Cache,
    Change,
    Controller,
    is_deleted,
    name_of,
    owned_by,
    phase_of,
    status_of,
    uid_of,
)

UID_LABEL: Final = "kruntimes.io/workflowrun-uid"
JOB_LABEL: Final = "kruntimes.io/workflow-job"
STEP_LABEL: Final = "kruntimes.io/workflow-step"
ACTION_STEP_LABEL: Final = "kruntimes.io/workflow-action-step"
_JOB_ENDS: Final = {"Succeeded", "Failed", "Skipped"}
_EXPRESSION: Final = "${{"
"""No played step has an output, and no Workflow an input. So each expression is a bad one."""


class Workflows(Controller):
    """Only the end of a Run ends a step. So a Workflow hangs if one of its Runs can never start, or is deleted."""

    def __init__(self, cache: Cache) -> None:
        super().__init__(cache)
        self.gap = 0.5
        """The seconds from the end of a step to the next Run. On the virtual clock, that is the next tick."""
        self.longest_gap = 0.0
        """If this is more than `gap`, each step draws its own gap between the two, as under load."""
        self._ended_at: dict[str, float] = {}
        """By the UID of a Run."""

    def observe(self, change: Change) -> None:
        thing = change.thing
        if change.kind == "WorkflowRun":
            self.wake(name_of(thing))
        elif change.kind != "Run":
            return
        elif change.is_gone:
            self._ended_at.pop(uid_of(thing), None)
        elif phase_of(thing) in statuses.ENDED:
            self._ended_at.setdefault(uid_of(thing), self.now())
        else:
            return
        for owner in thing["metadata"].get("ownerReferences", ()):
            self.wake(owner["name"])

    async def reconcile(self, name: str) -> None:
        flow = self.cache.get("WorkflowRun", name)
        if is_deleted(flow) or phase_of(flow) in statuses.ENDED:
            return
        known = status_of(flow).get("jobs", {})
        if not known and not _is_cancelled(flow):
            await self._initialize(flow)
            return

        jobs = {job: await self._advance(flow, job, known) for job in known}
        phases = {job["phase"] for job in jobs.values()}
        if _is_cancelled(flow):
            phase = "Running" if await self._cancel_children(flow) else "Cancelled"
        elif phases <= _JOB_ENDS:
            phase = "Failed" if "Failed" in phases else "Succeeded"
        else:
            phase = "Running"
        await self.cache.set_status(flow, {"phase": phase, "jobs": jobs})

    async def _initialize(self, flow: JSON) -> None:
        """Create the workspaces, and list all steps. A job that calls a Workflow has neither."""
        jobs = {}
        for job, spec in flow["spec"]["jobs"].items():
            needs = sorted(spec.get("needs", ()))
            jobs[job] = {"phase": "Waiting", "pre": needs} if needs else {"phase": "Pending"}
            if "uses" in spec:
                continue
            jobs[job]["steps"] = [self._listed(step) for step in spec["steps"]]
            name = workspace_name(name_of(flow), job)
            if self.cache.get(WORKSPACE, name) is None:
                await self.cache.create(_child(flow, WORKSPACE, name, {JOB_LABEL: job}, {"runtime": spec["runs-on"]}))
        await self.cache.set_status(flow, {"phase": "Pending", "jobs": jobs})

    def _listed(self, step: JSON) -> JSON:
        status = {"name": step["name"], "phase": "Pending"}
        if "uses" in step:
            status["actionSteps"] = [self._listed(inner) for inner in self._steps_of_action(step)]
        return status

    def _steps_of_action(self, step: JSON) -> list[JSON]:
        return self.cache.get("Action", step["uses"])["spec"]["steps"]

    async def _advance(self, flow: JSON, job: str, known: JSON) -> JSON:
        """Return a job's status, after creating the Run of its next step if that is due."""
        spec = flow["spec"]["jobs"][job]
        status = known[job]
        needed = {known[other]["phase"] for other in status.get("pre", ())}
        if status["phase"] in _JOB_ENDS or (_is_cancelled(flow) and status["phase"] != "Running"):
            return status
        if needed & {"Failed", "Skipped"}:
            return status | {"phase": "Skipped"}
        if needed - {"Succeeded"}:
            return status
        if "uses" in spec:
            return status | await self._call(flow, job)
        steps = await self._advance_steps(flow, (job,), spec["steps"], status["steps"])
        phase = _phase_of_all(steps)
        if phase == "Succeeded" and any(_EXPRESSION in output for output in spec.get("outputs", {}).values()):
            phase = "Failed"
        return status | {"phase": phase, "steps": steps}

    async def _advance_steps(
        self, flow: JSON, path: tuple[str, ...], specs: list[JSON], known: list[JSON]
    ) -> list[JSON]:
        """`path` has the name of the job, and inside an Action also that of the step."""
        steps = list(known)
        for position, spec in enumerate(specs):
            status = steps[position]
            if status["phase"] == "Succeeded":
                continue
            if "uses" in spec:
                inner_specs = self._steps_of_action(spec)
                inner = await self._advance_steps(flow, (*path, spec["name"]), inner_specs, status["actionSteps"])
                steps[position] = status | {"phase": _phase_of_all(inner), "actionSteps": inner}
            elif "runName" not in status or self.cache.get("Run", status["runName"]):  # a deleted Run is not replaced
                steps[position] = status | await self._run_step(flow, (*path, spec["name"]), spec["run"])
            if steps[position]["phase"] != "Succeeded":
                break
        return steps

    async def _run_step(self, flow: JSON, path: tuple[str, ...], script: str) -> JSON:
        """A step's Run has no timeout, no retry policy, and none of the WorkflowRun's labels."""
        name = run_name(name_of(flow), *path)
        run = self.cache.get("Run", name)
        if run is None and _is_cancelled(flow):
            return {}
        if _EXPRESSION in script:
            return {"phase": "Failed"}
        if run is None:
            spec = {
                "runtime": flow["spec"]["jobs"][path[0]]["runs-on"],
                "mode": {"task": {}},
                "source": {"inline": script},
                "workspace": {"name": workspace_name(name_of(flow), path[0])},
            }
            labels = dict(zip((JOB_LABEL, STEP_LABEL, ACTION_STEP_LABEL), path, strict=False))
            run = await self.cache.create(_child(flow, "Run", name, labels, spec))
        return {"phase": self._phase_of_step(flow, run), "runName": name}

    def _phase_of_step(self, flow: JSON, run: JSON) -> str:
        if phase_of(run) not in statuses.ENDED:
            return "Running"
        gap = Random(name_of(run)).uniform(self.gap, self.longest_gap) if self.longest_gap > self.gap else self.gap
        rest_of_gap = self._ended_at.setdefault(uid_of(run), self.now()) + gap - self.now()
        if rest_of_gap > 0:
            self.wake(name_of(flow), rest_of_gap)
            return "Running"
        return "Succeeded" if phase_of(run) == "Succeeded" else "Failed"

    async def _call(self, flow: JSON, job: str) -> JSON:
        """A called Workflow becomes a WorkflowRun of its own."""
        name = called_name(name_of(flow), job)
        called = self.cache.get("WorkflowRun", name)
        if called is None and _is_cancelled(flow):
            return {}
        if called is None:
            jobs = self.cache.get("Workflow", flow["spec"]["jobs"][job]["uses"])["spec"]["jobs"]
            called = await self.cache.create(_child(flow, "WorkflowRun", name, {}, {"jobs": jobs}))
        outcome = "Succeeded" if phase_of(called) == "Succeeded" else "Failed"
        return {"phase": outcome if phase_of(called) in statuses.ENDED else "Running", "workflowRunName": name}

    async def _cancel_children(self, flow: JSON) -> bool:
        """Ask the unfinished Runs and called Workflows to end, and return whether there are any."""
        requests = {"Run": {"termination": {"mode": "Immediate"}}, "WorkflowRun": {"cancelRequested": True}}
        everything = (thing for kind in requests for thing in self.cache.all(kind).values())
        children = (thing for thing in everything if thing["metadata"].get("labels", {}).get(UID_LABEL) == uid_of(flow))
        unfinished = [child for child in children if phase_of(child) not in statuses.ENDED]
        for child in unfinished:
            spec = child["spec"] | requests[child["kind"]]
            if spec != child["spec"]:
                await self.cache.update(child | {"spec": spec})
        return bool(unfinished)


def workspace_name(flow: str, job: str) -> str:
    return f"{flow}-{job}"


def run_name(flow: str, job: str, step: str, action_step: str = "") -> str:
    """Return the name of a step's Run, which says neither the job nor the step."""
    return _hashed(flow, f"{job}/{step}/{action_step}")


def called_name(flow: str, job: str) -> str:
    """Return the name of the WorkflowRun that a job gets for the Workflow that it calls."""
    return _hashed(flow, job)


def _hashed(prefix: str, text: str) -> str:
    return f"{prefix}-{sha256(text.encode()).hexdigest()[:10]}"


def _is_cancelled(flow: JSON) -> bool:
    return flow["spec"].get("cancelRequested", False)


def _phase_of_all(steps: list[JSON]) -> str:
    phases = {step["phase"] for step in steps}
    if "Failed" in phases:
        return "Failed"
    return "Succeeded" if phases == {"Succeeded"} else "Running"


def _child(flow: JSON, kind: str, name: str, labels: dict[str, str], spec: JSON) -> JSON:
    metadata = {"name": name, "labels": {UID_LABEL: uid_of(flow)} | labels} | owned_by(flow)
    return {"apiVersion": GROUP_VERSION, "kind": kind, "metadata": metadata, "spec": spec}
