"""Stands in for kube-scheduler and the kubelets of the Runtime Pods, on a real API server."""

from math import inf
from typing import Final

from testkit.kruntimes.controller import Cache, Change, Controller, is_deleted, is_ready, name_of, status_of, timestamp
from testkit.kruntimes.manifests import image_in

MISSING_IMAGE: Final = "missing"
"""A Pod with this image never starts."""
_RETRY_SECONDS: Final = 0.2


class Kubelets(Controller):
    """A Pod starts and stops at once."""

    def __init__(self, cache: Cache) -> None:
        super().__init__(cache)
        self.node = "node"
        """Where new Pods go."""
        self.most_bound = inf
        """How many Pods fit on the Nodes."""
        self._bound: set[str] = set()

    def observe(self, change: Change) -> None:
        if change.kind == "Pod":
            self.wake(name_of(change.thing))

    async def reconcile(self, name: str) -> None:
        api = self.cache.api
        pod = self.cache.get("Pod", name)
        if pod is None:
            self._bound.discard(name)
        elif is_deleted(pod):
            await api.raw.send("DELETE", api.path("Pod", name), {"gracePeriodSeconds": 0})
        elif "nodeName" not in pod["spec"]:
            await self._bind(name)
        elif not is_ready(pod) and image_in(pod) != MISSING_IMAGE:
            ready = {"type": "Ready", "status": "True", "lastTransitionTime": timestamp(self.now())}
            await self.cache.set_status(pod, status_of(pod) | {"phase": "Running", "conditions": [ready]})

    async def _bind(self, name: str) -> None:
        api = self.cache.api
        if name in self._bound:
            return
        if len(self._bound) >= self.most_bound:
            self.wake(name, _RETRY_SECONDS)
            return
        binding = {"metadata": {"name": name}, "target": {"name": self.node}}
        await api.raw.send("POST", f"{api.path('Pod', name)}/binding", binding)
        self._bound.add(name)
