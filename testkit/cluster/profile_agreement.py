"""Compares kube-scheduler and the service under the profiles of one configuration file, on random worlds.

kube-scheduler logs the weighted score of each plugin on each feasible Node. With one feasible Node it scores nothing,
and the binding shows which Node that is.
"""

import asyncio
import re
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Final

from typing_extensions import override

from berth_server.config.file import Config
from testkit.cluster.agreement import ASKED_ANEW, PATIENCE, Comparison, path_of_object
from testkit.cluster.api import JSON, Api
from testkit.oracle.pods.worlds import NAMESPACES
from testkit.property.pod_service import PodService

FLAGS: Final = ("--vmodule=schedule_one=10", "--feature-gates=OpportunisticBatching=false")
"""kube-scheduler must log its scores, and must not reuse those of an earlier Pod."""
Scores = dict[str, dict[str, int]]
"""By feasible Node, then plugin. A score of 0 is left out, because kube-scheduler skips the plugins that give it."""
_SCORED: Final = re.compile(r'"Plugin scored node for pod".* pod="\w+/(\S+)" plugin="(\w+)" node="(\S+)" score=(\d+)')


class ProfileAgreement(Comparison):
    """Gives each Pod a random profile of `config`. `log` is that of kube-scheduler."""

    def __init__(self, api: Api, config: Config, log: Path) -> None:
        super().__init__(api)
        self._names = config.pods.scheduler_names
        self._service = PodService(config)
        self._log, self._position = log, 0
        self._services: list[JSON] = []

    @override
    async def begin(self) -> None:
        """Also create Services, so that default constraints apply to some Pods."""
        await super().begin()
        for namespace in NAMESPACES:
            spec = {"selector": {"app": "u"}, "clusterIP": "None"}
            path = f"/api/v1/namespaces/{namespace}/services"
            self._services.append(await self._api.send("POST", path, {"metadata": {"name": "u"}, "spec": spec}))

    @override
    async def _pod(self, shape: JSON, rng: Random) -> list[str]:
        shape["spec"]["schedulerName"] = name = rng.choice(self._names)
        for _ in range(ASKED_ANEW):
            theirs, ours = await self._both(shape)
            if theirs == ours:
                self.judged[("unschedulable", "one Node", "scored")[min(len(ours), 2)]] += 1
                return []
            await self._refresh_nodes()
        return [f"under {name}, kube-scheduler has {theirs} and Berth {ours}"]

    async def _both(self, shape: JSON) -> tuple[Scores, Scores]:
        objects = await self._objects()
        namespace, name = shape["metadata"]["namespace"], await self._create_pod(shape, "go")
        pod = await self._decided(namespace, name)
        await self._api.send("DELETE", path_of_object(pod), {"gracePeriodSeconds": 0})
        node = pod["spec"].pop("nodeName", None)
        theirs = self._logged(name) or ({node: {}} if node else {})
        self._service.translate([*objects, *self._services, pod | {"status": {"phase": "Pending"}}])
        ours = await self._service.weighted_scores(namespace, name)
        return theirs, ours if len(ours) > 1 else {only: {} for only in ours}

    async def _decided(self, namespace: str, name: str) -> JSON:
        async with asyncio.timeout(PATIENCE):
            while True:
                pod = await self._api.get("Pod", namespace, name)
                if pod["status"].get("conditions"):
                    return pod
                await asyncio.sleep(0.01)

    def _logged(self, name: str) -> Scores:
        with self._log.open() as log:
            log.seek(self._position)
            text, self._position = log.read(), log.tell()
        scores: Scores = defaultdict(dict)
        for pod, plugin, node, score in _SCORED.findall(text):
            if pod == name:
                scores[node] |= {plugin: int(score)} if int(score) else {}
        return dict(scores)
