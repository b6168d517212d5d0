"""Joins the programs of kruntimes for one namespace. They act only while a test awaits `step`."""

from typing import Final

from berth_server.api.ports import RefusedError
from berth_server.kube.memory.edits import merge_patch
from testkit.kruntimes import statuses
from testkit.kruntimes.controller import (
    JSON,
    WORKSPACE,
    Api,
    Cache,
    Change,
    Controller,
    has_ended,
    is_deleted,
    is_ready,
    name_of,
    phase_of,
    status_of,
    uid_of,
)
from testkit.kruntimes.manifests import session
from testkit.kruntimes.reaper import Reaper
from testkit.kruntimes.runtimed import Journal, Runtimed
from testkit.kruntimes.runtimes import Runtimes
from testkit.kruntimes.workflows import Workflows
from testkit.kruntimes.workspaces import Workspaces

_SDK_PATIENCE_SECONDS: Final = 60.0


class Kruntimes:
    """Each Runtime Pod gets a runtimed once it is Ready. There is no scheduler."""

    def __init__(self, api: Api) -> None:
        self.cache = Cache(api)
        self.journal = Journal()
        self.runtimeds: dict[str, Runtimed] = {}
        """By the name of the Pod."""
        self.workflows = Workflows(self.cache)
        self.workspaces = Workspaces(self.cache)
        self.controllers = [Runtimes(self.cache), self.workflows, self.workspaces, Reaper(self.cache)]
        self.are_controllers_down = False
        """They are one program. It misses nothing, because it lists all objects when it is back."""
        self._sdk = _Sdk(self.cache)
        self.others: list[Controller] = [self._sdk]
        """Further played programs, such as the kubelets."""
        self._stopped_pods: set[str] = set()

    async def step(self) -> bool:
        """Let each program do what is due. Return whether anything has happened."""
        changes = self.cache.api.take_changes()
        for change in changes:
            self.cache.apply(change)
        for change in changes:
            self._observe(change)
        programs = [*self.others, *self.runtimeds.values(), *([] if self.are_controllers_down else self.controllers)]
        have_worked = [await program.work() for program in programs]
        return bool(changes) or any(have_worked)

    def _observe(self, change: Change) -> None:
        if change.kind == "Pod":
            self._start_or_stop_runtimed(change)
        elif change.kind == "Run":
            self._note_if_interrupted(name_of(change.thing))
        for program in (*self.others, *self.runtimeds.values(), *self.controllers):
            program.observe(change)

    def _start_or_stop_runtimed(self, change: Change) -> None:
        name = name_of(change.thing)
        pod = self.cache.get("Pod", name)
        running = self.runtimeds.get(name)
        if running and (is_deleted(pod) or has_ended(pod) or uid_of(pod) != running.pod_uid):
            self._stopped_pods.add(self.runtimeds.pop(name).pod_uid)
            for run in self.cache.all("Run"):
                self._note_if_interrupted(run)
        if pod and is_ready(pod) and name not in self.runtimeds:
            started = self.runtimeds[name] = Runtimed(self.cache, pod, self.journal)
            for run in self.cache.all("Run").values():
                started.observe(Change("Run", run, is_gone=False))

    def _note_if_interrupted(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if run is None or phase_of(run) in statuses.ENDED or name in self.journal.interrupted:
            return
        if status_of(run).get("assignedPodUID") in self._stopped_pods:
            self.journal.interrupted.append(name)

    # --- what users do -----------------------------------------------------------------------------------------

    async def create(self, manifest: JSON) -> JSON:
        """Create an object. Raises RefusedError for a Run that kruntimes' admission webhook refuses."""
        if manifest["kind"] == "Run" and (name := statuses.workspace_name_of(manifest)):
            workspace = self.cache.get(WORKSPACE, name)
            if workspace is None or workspace["spec"]["runtime"] != manifest["spec"]["runtime"]:
                raise RefusedError(f"the runtime has no workspace {name}", code=403, reason="Forbidden")
        return await self.cache.create(manifest)

    async def change(self, kind: str, name: str, patch: JSON) -> None:
        """Merge a patch into an object as the cache has it."""
        await self.cache.update(merge_patch(self.cache.get(kind, name), patch))

    async def terminate(self, run: str, mode: str = "Immediate") -> None:
        await self.change("Run", run, {"spec": {"termination": {"mode": mode}}})

    def finish(self, run: str) -> None:
        """End the script of a Run that is executing, because what it has waited for has happened."""
        runtimed = self.runtimeds[self.executing()[run]]
        runtimed.executions[run].ends_at = runtimed.now()
        runtimed.wake(run)

    async def cancel(self, workflow_run: str) -> None:
        await self.change("WorkflowRun", workflow_run, {"spec": {"cancelRequested": True}})

    async def delete(self, kind: str, name: str) -> None:
        await self.cache.api.delete(kind, name)

    async def open_sandbox(self, name: str, runtime: str = "py", patience: float = _SDK_PATIENCE_SECONDS) -> None:
        """Ask for a session as the SDKs do: without labels, and deleting the Run if it is not Ready in time."""
        await self.create(session(name, runtime=runtime))
        self._sdk.wake(name, patience)

    # --- what users see ----------------------------------------------------------------------------------------

    def status(self, name: str, kind: str = "Run") -> JSON:
        return status_of(self.cache.all(kind)[name])

    def phases(self, kind: str = "Run") -> dict[str, str]:
        return {name: phase_of(thing) for name, thing in self.cache.all(kind).items()}

    def unfinished(self, kind: str = "Run") -> set[str]:
        return {name for name, phase in self.phases(kind).items() if phase not in statuses.ENDED}

    def executing(self) -> dict[str, str]:
        """Return the Pod of each Run that has a slot."""
        return {run: pod for pod, runtimed in self.runtimeds.items() for run in runtimed.executions}


class _Sdk(Controller):
    """Gives up on a sandbox when its name is due."""

    def observe(self, change: Change) -> None:
        pass

    async def reconcile(self, name: str) -> None:
        run = self.cache.get("Run", name)
        if run and phase_of(run) in ("Pending", "Scheduled", "Running"):
            await self.cache.api.delete("Run", name)
