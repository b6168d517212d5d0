"""The controller of Runtimes, which keeps a Deployment for each. Kubernetes' own controllers make the Pods."""

from testkit.kruntimes.controller import JSON, Change, Controller, is_deleted, name_of, owned_by


class Runtimes(Controller):
    """Overwrites the Deployment's spec whenever the Runtime changes."""

    def observe(self, change: Change) -> None:
        if change.kind == "Runtime":
            self.wake(name_of(change.thing))

    async def reconcile(self, name: str) -> None:
        runtime = self.cache.get("Runtime", name)
        if is_deleted(runtime):
            return
        spec = _deployment_spec(name, runtime["spec"])
        if deployment := self.cache.get("Deployment", f"runtime-{name}"):
            await self.cache.update(deployment | {"spec": spec})
        else:
            metadata = {"name": f"runtime-{name}"} | owned_by(runtime)
            await self.cache.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})


def _deployment_spec(name: str, spec: JSON) -> JSON:
    """The template's first container is the runtime, and runtimed is added to it."""
    labels = {"runtime": name, "app": f"kruntimes-{name}"}
    capacity = spec.get("capacity", {}).get("resources", {})
    annotations = {f"kruntimes.io/capacity.{resource}": str(units) for resource, units in capacity.items()}
    pod = spec["template"]["spec"]
    runtimed = {"name": "runtimed", "image": spec.get("daemonImage", "runtimed")}
    template = {
        "metadata": {"labels": labels, "annotations": annotations},
        "spec": pod | {"containers": [*pod["containers"], runtimed]},
    }
    return {"replicas": spec.get("replicas") or 1, "selector": {"matchLabels": labels}, "template": template}
