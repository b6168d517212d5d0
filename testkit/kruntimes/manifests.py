"""Builds the objects that a user of kruntimes creates. They have no namespace, and the real CRDs accept them."""

from collections.abc import Sequence
from typing import Any

from testkit.kruntimes.controller import GROUP_VERSION, JSON, WORKSPACE


def task(name: str, script: str, *, runtime: str = "py", workspace: str = "", **spec: Any) -> JSON:
    """See `scripts` for the commands."""
    if workspace:
        spec["workspace"] = {"name": workspace}
    return _manifest("Run", name, runtime=runtime, mode={"task": {}}, source={"inline": script}, **spec)


def session(name: str, *, runtime: str = "py", lease_seconds: int = 0, **spec: Any) -> JSON:
    mode = {"leaseTimeoutSeconds": lease_seconds} if lease_seconds else {}
    return _manifest("Run", name, runtime=runtime, mode={"session": mode}, **spec)


def function(name: str, *, runtime: str = "py", idle_seconds: int = 0, **spec: Any) -> JSON:
    mode = {"handler": "main.handle"} | ({"idleTimeoutSeconds": idle_seconds} if idle_seconds else {})
    return _manifest("Run", name, runtime=runtime, mode={"function": mode}, **spec)


def workspace(name: str, *, runtime: str = "py") -> JSON:
    return _manifest(WORKSPACE, name, runtime=runtime)


def workflow_run(name: str, **jobs: JSON) -> JSON:
    return _manifest("WorkflowRun", name, jobs=jobs)


def job(*seconds: float, needs: Sequence[str] = (), runtime: str = "py") -> JSON:
    """Return a job with a step for each duration. Each step fails without the file of the step before it."""
    steps = []
    for number, duration in enumerate(seconds):
        reading = f"cat s{number - 1}.out && " if number else ""
        steps.append({"name": f"s{number}", "run": f"{reading}sleep {duration} && touch s{number}.out"})
    return {"runs-on": runtime, "needs": list(needs), "steps": steps}


def runtime(name: str, image: str, *, slots: int = 2, **spec: Any) -> JSON:
    template = {"spec": {"containers": [{"name": "runtime", "image": image}]}}
    return _manifest("Runtime", name, template=template, capacity={"resources": {"runs": slots}}, **spec)


def image_in(pod: JSON) -> str:
    """Return the image of the runtime, for a Pod or a template."""
    return pod["spec"]["containers"][0]["image"]


def _manifest(kind: str, name: str, /, **spec: Any) -> JSON:
    return {"apiVersion": GROUP_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
