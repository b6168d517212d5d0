"""An admission webhook that gives a bind an unknown outcome, and then makes the invalidating write conflict.

Berth reads a single Run or Pod only after a conflict, so this shows that its role needs the verb `get`.
"""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from testkit.cluster.admission import CONFIGURATIONS, configuration, reviewing
from testkit.cluster.api import JSON, Api
from testkit.cluster.processes import Cluster
from testkit.node.commands import until_prints

_KINDS: Final = {"runs": "Run", "pods": "Pod"}
_RESOURCES: Final = ("runs/status", "pods/binding", "pods/status", "configmaps")


@asynccontextmanager
async def interrupting(cluster: Cluster, api: Api, name: str) -> AsyncIterator[None]:
    """Interrupt the first bind of the Run, and of the Pod, that has this name."""
    writes: Counter[str] = Counter()

    async def review(request: JSON) -> JSON:
        resource = request["resource"]["resource"]
        response = {"allowed": True, "warnings": ["reviewed"]}
        if resource in _KINDS:
            writes[resource] += 1
        if writes[resource] == 1:
            response |= {"allowed": False, "status": {"code": 500, "message": "interrupted by the test"}}
        elif writes[resource] == 2:
            change = {"metadata": {"annotations": {"example.com/changed": "true"}}}
            await api.patch(_KINDS[resource], request["namespace"], name, change, status=False)
        return response

    async with reviewing(cluster, review, "localhost") as client_config:
        has_name = f"has(request.name) && request.name == '{name}'"
        await api.send("POST", CONFIGURATIONS, configuration(name, client_config, _RESOURCES, has_name))
        try:
            await until_prints(f"kubectl create configmap {name} --dry-run=server", "reviewed")
            yield
        finally:
            await api.send("DELETE", f"{CONFIGURATIONS}/{name}")
