"""The controller of WorkflowRuns. Each job gets a workspace at the start, and each step is a Run in that workspace."""

from typing import Final

from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    GROUP_VERSION,
    JSON,
    WORKSPACE,
    Change,
    Controller,
    is_deleted,
    name_of,
    owned_by,
    phase_of,
    status_of,
    uid_of,
)

_JOB_ENDS: Final = {"Succeeded", "Failed", "Skipped"}


class Workflows(Controller):
    """Only the end of a Run ends a step. So a Workflow hangs if one of its Runs can never start."""

    def observe(self, change: Change) -> None:
        if change.kind == "WorkflowRun":
            self.wake(name_of(change.thing))
        elif change.kind == "Run":
            for owner in change.thing["metadata"].get("ownerReferences", ()):
                self.wake(owner["name"])

    async def reconcile(self, name: str) -> None:
        flow = self.cache.get("WorkflowRun", name)
        if is_deleted(flow) or phase_of(flow) in statuses.ENDED:
            return
        known = status_of(flow).get("jobs", {})
        if not known:
            await self._create_workspaces(flow)
        jobs = {job: await self._advance(flow, job, known) for job in flow["spec"]["jobs"]}
        phases = {job["phase"] for job in jobs.values()}
        outcome = "Failed" if "Failed" in phases else "Succeeded"
        await self.cache.set_status(flow, {"phase": outcome if phases <= _JOB_ENDS else "Running", "jobs": jobs})

    async def _create_workspaces(self, flow: JSON) -> None:
        for job, spec in flow["spec"]["jobs"].items():
            name = workspace_name(name_of(flow), job)
            if self.cache.get(WORKSPACE, name) is None:
                await self.cache.create(_child(flow, job, WORKSPACE, name, {"runtime": spec["runs-on"]}))

    async def _advance(self, flow: JSON, job: str, known: JSON) -> JSON:
        """Return a job's status, after creating the Run of its next step if that is due."""
        spec = flow["spec"]["jobs"][job]
        before = known.get(job, {})
        needed = {known.get(other, {}).get("phase") for other in spec.get("needs", ())}
        if before.get("phase") in _JOB_ENDS:
            return before
        if needed & {"Failed", "Skipped"}:
            return {"phase": "Skipped"}
        if needed - {"Succeeded"}:
            return {"phase": "Waiting"}

        steps = [step for step in before.get("steps", ()) if step["phase"] == "Succeeded"]
        for step in spec["steps"][len(steps) :]:
            steps.append(await self._run_step(flow, job, step))
            if steps[-1]["phase"] != "Succeeded":
                break
        return {"phase": steps[-1]["phase"], "steps": steps}

    async def _run_step(self, flow: JSON, job: str, step: JSON) -> JSON:
        """A step's Run has no timeout, no retry policy, and none of the WorkflowRun's labels."""
        workspace = workspace_name(name_of(flow), job)
        name = f"{workspace}-{step['name']}"
        run = self.cache.get("Run", name)
        if run is None:
            spec = {
                "runtime": flow["spec"]["jobs"][job]["runs-on"],
                "mode": {"task": {}},
                "source": {"inline": step["run"]},
                "workspace": {"name": workspace},
            }
            run = await self.cache.create(_child(flow, job, "Run", name, spec))
        outcome = "Succeeded" if phase_of(run) == "Succeeded" else "Failed"
        phase = outcome if phase_of(run) in statuses.ENDED else "Running"
        return {"name": step["name"], "phase": phase, "runName": name}


def workspace_name(flow: str, job: str) -> str:
    return f"{flow}-{job}"


def _child(flow: JSON, job: str, kind: str, name: str, spec: JSON) -> JSON:
    labels = {"kruntimes.io/workflowrun-uid": uid_of(flow), "kruntimes.io/workflow-job": job}
    metadata = {"name": name, "labels": labels} | owned_by(flow)
    return {"apiVersion": GROUP_VERSION, "kind": kind, "metadata": metadata, "spec": spec}
