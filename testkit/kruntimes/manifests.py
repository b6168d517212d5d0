"""Builds the objects that a user of kruntimes creates. They have no namespace, and the real CRDs accept them."""

from collections.abc import Mapping, Sequence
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


def workflow(name: str, **jobs: JSON) -> JSON:
    """Return a Workflow that a job can call."""
    return _manifest("Workflow", name, jobs=jobs)


def action(name: str, *seconds: float) -> JSON:
    """Return an Action with steps like those of `job`. The step `{"name": ..., "uses": name}` runs it."""
    return _manifest("Action", name, steps=_steps("a", seconds))


def job(*seconds: float, needs: Sequence[str] = (), runtime: str = "py") -> JSON:
    """Return a job with a step for each duration: s0, s1 and so on. Each fails without the file of the one before."""
    return {"runs-on": runtime, "needs": list(needs), "steps": _steps("s", seconds)}


def call(name: str, *, needs: Sequence[str] = ()) -> JSON:
    """Return a job that calls a Workflow."""
    return {"uses": name, "needs": list(needs)}


def labelled(manifest: JSON, labels: Mapping[str, str]) -> JSON:
    return manifest | {"metadata": manifest["metadata"] | {"labels": dict(labels)}}


def _steps(prefix: str, seconds: Sequence[float]) -> list[JSON]:
    steps = []
    for number, duration in enumerate(seconds):
        name = f"{prefix}{number}"
        reading = f"cat {prefix}{number - 1}.out && " if number else ""
        steps.append({"name": name, "run": f"{reading}sleep {duration} && touch {name}.out"})
    return steps


def runtime(name: str, image: str, *, slots: int = 2, **spec: Any) -> JSON:
    template = {"spec": {"containers": [{"name": "runtime", "image": image}]}}
    return _manifest("Runtime", name, template=template, capacity={"resources": {"runs": slots}}, **spec)


def image_in(pod: JSON) -> str:
    """Return the image of the runtime, for a Pod or a template."""
    return pod["spec"]["containers"][0]["image"]


def _manifest(kind: str, name: str, /, **spec: Any) -> JSON:
    return {"apiVersion": GROUP_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
