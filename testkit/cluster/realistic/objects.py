"""Creates a realistic world on an API server, waits for the controllers, and deletes the world again."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final, TypeVar

from berth_server.api.ports import NotFoundError
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.cluster.api import JSON, Api
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.realistic.plan import Plan
from testkit.cluster.realistic.storage import KEEP
from testkit.cluster.realistic.worlds import SHARED, WORKLOAD

T = TypeVar("T")
PATIENCE: Final = 120.0
_VERSIONS: Final = ("apps/v1", "batch/v1", "node.k8s.io/v1", "policy/v1")
_MORE_VERSIONS: Final = ("resource.k8s.io/v1", "scheduling.k8s.io/v1", "storage.k8s.io/v1")
_AT_ONCE: Final = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}


async def eventually(what: str, probe: Callable[[], Awaitable[T | None]]) -> T:
    """Return the first true value of `probe`."""
    try:
        async with asyncio.timeout(PATIENCE):
            while not (found := await probe()):
                await asyncio.sleep(0.02)
    except TimeoutError:
        raise AssertionError(f"gave up waiting for {what}") from None
    return found


async def _together(requests: Iterable[Awaitable[Any]]) -> list[Any]:
    """Send a few requests at a time. On a busy machine, a burst of TLS handshakes exceeds the connect timeout."""
    return await in_parallel(requests, at_once=4)


class Objects:
    """A client for objects of any built-in kind."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self.served: dict[str, tuple[str, str]] = {}
        """The path of each kind's API version, and its plural."""

    async def begin(self) -> None:
        """Discover the kinds, and create the objects that all worlds share."""
        await self.discover()
        for each in SHARED:
            await self.create(each)

    async def discover(self, *more: str) -> None:
        """Discover the built-in kinds, and those of `more` API versions."""
        for root in ("/api/v1", *(f"/apis/{version}" for version in (*_VERSIONS, *_MORE_VERSIONS, *more))):
            resources = (await self._api.send("GET", root))["resources"]
            self.served |= {each["kind"]: (root, each["name"]) for each in resources if "/" not in each["name"]}

    async def create(self, raw: JSON) -> None:
        await self._api.send("POST", self._collection(raw), raw)

    async def post(self, raw: JSON, subresource: str, body: JSON) -> JSON:
        return await self._api.send("POST", self._path(raw) + subresource, body)

    async def get(self, raw: JSON) -> JSON:
        return await self._api.send("GET", self._path(raw))

    async def patch(self, raw: JSON, patch: JSON, subresource: str = "") -> None:
        await self._api.send("PATCH", self._path(raw) + subresource, patch, content_type=MERGE_PATCH)

    async def replace(self, raw: JSON, pointer: str, value: Any, subresource: str = "") -> None:
        """Replace one field as a whole."""
        patch = [{"op": "replace", "path": pointer, "value": value}]
        await self._api.send("PATCH", self._path(raw) + subresource, patch, content_type="application/json-patch+json")

    async def delete(self, raw: JSON, options: JSON = _AT_ONCE) -> None:
        await self._api.send("DELETE", self._path(raw), options)

    async def listed(self, *kinds: str) -> list[JSON]:
        """Return all objects of these kinds."""
        lists = await _together(self._api.send("GET", "/".join(self.served[kind])) for kind in kinds)
        return [each | {"kind": kind} for kind, found in zip(kinds, lists, strict=True) for each in found["items"]]

    async def make(self, plan: Plan) -> list[JSON]:
        """Create a world. Return its Pods once the controllers have made all of them, and their claims."""
        await _together(map(self.create, plan.nodes))
        for each in plan.objects:
            await self.create(each)
        await eventually("the phases of volumes and claims", lambda: self._has_phases(plan))
        await _together(map(self.delete, plan.deleted))
        await _together(map(self.create, plan.workloads))
        await eventually("the Pods of the workloads, and their claims", lambda: self._has_pods(plan))
        return await self._pods(plan)

    async def clear(self, plan: Plan) -> None:
        """Delete a world. A controller that lags may leave gated Pods behind, which affect no later world."""
        await _together(map(self.delete, plan.workloads))
        await self._delete_all(await self.listed("ReplicaSet", "ControllerRevision"))
        await self._delete_all(await self.listed("Pod"))
        made = {each["kind"] for each in plan.objects} | {"Node", "PersistentVolume", "PersistentVolumeClaim"}
        left = await self.listed(*made | {"ResourceClaim"})
        for each in left:
            if KEEP in each["metadata"].get("finalizers", ()):
                await self.patch(each, {"metadata": {"finalizers": None}})
        await self._delete_all(each for each in left if each["metadata"].get("namespace") != "default")

        async def is_empty() -> bool:
            return not any(_is_placed(each) for each in await self.listed("Pod"))

        await eventually("the finalizers of Pods", is_empty)

    async def _delete_all(self, objects: Iterable[JSON]) -> None:
        async def delete(raw: JSON) -> None:
            try:
                await self.delete(raw)
            except NotFoundError:
                return

        await _together(map(delete, objects))

    async def _has_phases(self, plan: Plan) -> bool:
        found = await self.listed("PersistentVolume", "PersistentVolumeClaim")
        claims = {each["metadata"]["name"]: each["status"]["phase"] for each in found if each["kind"].endswith("Claim")}
        volumes = (each["status"]["phase"] for each in found if each["kind"] == "PersistentVolume")
        return "Pending" not in volumes and plan.phases.items() <= claims.items()

    async def _has_pods(self, plan: Plan) -> bool:
        wanted = 0
        for workload in plan.workloads:
            if workload["kind"] != "DaemonSet":
                wanted += workload["spec"].get("replicas") or workload["spec"]["parallelism"]
            elif (status := (await self.get(workload))["status"]).get("observedGeneration"):
                wanted += status["desiredNumberScheduled"]
            else:
                return False
        pods = await self._pods(plan)
        claims = {each["metadata"]["name"] for each in await self.listed("PersistentVolumeClaim")}
        return len(pods) >= wanted and all(_has_claims(pod, claims) for pod in pods)

    async def _pods(self, plan: Plan) -> list[JSON]:
        names = {each["metadata"]["name"] for each in plan.workloads}
        pods = [each for each in await self.listed("Pod") if each["metadata"]["labels"][WORKLOAD] in names]
        # Generated names are random. The order must not be, so that a seed always gives the same world.
        return sorted(pods, key=lambda pod: (pod["metadata"]["labels"][WORKLOAD], str(pod["spec"].get("affinity"))))

    def _collection(self, raw: JSON) -> str:
        (root, plural), namespace = self.served[raw["kind"]], raw["metadata"].get("namespace")
        return f"{root}/namespaces/{namespace}/{plural}" if namespace else f"{root}/{plural}"

    def _path(self, raw: JSON) -> str:
        return f"{self._collection(raw)}/{raw['metadata']['name']}"


def _is_placed(pod: JSON) -> bool:
    return "nodeName" in pod["spec"] or "nominatedNodeName" in pod["status"]


def _has_claims(pod: JSON, claims: set[str]) -> bool:
    """Whether the controllers have made the Pod's ephemeral volume claims and the claims from its templates."""
    spec, name = pod["spec"], pod["metadata"]["name"]
    templates = sum("resourceClaimTemplateName" in each for each in spec.get("resourceClaims", ()))
    ephemeral = {f"{name}-{each['name']}" for each in spec.get("volumes", ()) if "ephemeral" in each}
    return ephemeral <= claims and len(pod["status"].get("resourceClaimStatuses", ())) == templates
