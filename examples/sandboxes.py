"""Gives an agent a sandbox of kruntimes at once, or tells it to try later. See docs/tasks/sandboxes.md.

kruntimes' SDK creates the Run of a sandbox through an object with the methods `create`, `get`, `replace` and `delete`.
`TeamRuns` wraps that object. It needs kruntimes and its SDK from the main branch: 0.0.5 has no `delete`.
"""

import time
from collections.abc import Mapping
from typing import Any

POLL_SECONDS = 0.1
Run = dict[str, Any]


class NoSandboxError(Exception):
    """No Runtime Pod is free for this team now. The Run is deleted, so it is safe to try again."""


class TeamRuns:
    """Labels each new Run with a team and a priority, and lets it wait for a Pod for only `wait` seconds."""

    def __init__(self, runs: Any, team: str, *, priority_class: str = "", wait: float = 1.0) -> None:
        self.get = runs.get
        self.replace = runs.replace
        self.delete = runs.delete
        self._create = runs.create
        self._wait = wait
        self._labels = {"berth.dev/team": team}
        if priority_class:
            self._labels["berth.dev/priority-class"] = priority_class

    def create(self, namespace: str, run: Mapping[str, Any]) -> Run:
        """Return the Run once Berth has answered it with a Pod. Raises NoSandboxError."""
        labels = {**run["metadata"].get("labels", {}), **self._labels}
        metadata = {**run["metadata"], "labels": labels}
        created = self._create(namespace, {**run, "metadata": metadata, "spec": startable(run["spec"])})
        name = created["metadata"]["name"]
        try:
            return self._once_placed(namespace, name)
        except BaseException:
            self.delete(namespace, name)  # or it would get a Pod later, which nobody uses
            raise

    def _once_placed(self, namespace: str, name: str) -> Run:
        deadline = time.monotonic() + self._wait
        while True:
            run: Run = self.get(namespace, name)
            status = run.get("status", {})
            if status.get("phase", "Pending") != "Pending":
                return run
            if time.monotonic() >= deadline:
                raise NoSandboxError(status.get("message") or "the scheduler has not answered")
            time.sleep(POLL_SECONDS)


def startable(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return the SDK's spec as Go would write it. Otherwise the CRD refuses runtimed's write before the start."""
    written = {field: value for field, value in spec.items() if value != []}
    if "env" in written:  # Go leaves out an empty value
        written["env"] = [{field: value for field, value in each.items() if value} for each in spec["env"]]
    if "timeout" in spec:
        minutes, seconds = divmod(int(spec["timeout"].removesuffix("s")), 60)
        hours, minutes = divmod(minutes, 60)
        written["timeout"] = f"{hours}h{minutes}m{seconds}s".removeprefix("0h").removeprefix("0m")
    return written
