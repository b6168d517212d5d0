"""The cache and the work queue that each played program has, after the pattern of controller-runtime."""

from collections.abc import Iterable
from datetime import UTC, datetime
from math import inf
from typing import Any, Final, NamedTuple, Protocol

from berth_server.api.ports import KubeError, NotFoundError
from berth_server.objects.timestamps import format_time

JSON = dict[str, Any]
GROUP_VERSION: Final = "kruntimes.io/v1alpha1"
WORKSPACE: Final = "PersistentWorkspace"
KINDS: Final = ("Pod", "Run", WORKSPACE, "WorkflowRun", "Workflow", "Action", "Runtime", "Deployment")
_RETRY_SECONDS: Final = 0.1


class Change(NamedTuple):
    """One event of a watch."""

    kind: str
    thing: JSON
    is_gone: bool


class Api(Protocol):
    """One namespace of an API server. A write raises a KubeError if it fails, and an update is conditional."""

    namespace: str

    def now(self) -> float:
        """Return the wall time in seconds."""

    def take_changes(self) -> list[Change]:
        """Return the events of KINDS since the last call."""

    async def create(self, thing: JSON) -> JSON: ...
    async def update(self, thing: JSON) -> JSON: ...
    async def update_status(self, thing: JSON) -> JSON: ...
    async def delete(self, kind: str, name: str) -> None: ...


class Cache:
    """The objects as the watches and the own writes have shown them. Treat them as immutable."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self._objects: dict[str, dict[str, JSON]] = {kind: {} for kind in KINDS}

    def get(self, kind: str, name: str) -> JSON | None:
        return self._objects[kind].get(name)

    def all(self, kind: str) -> dict[str, JSON]:
        return self._objects[kind]

    def apply(self, change: Change) -> None:
        objects = self._objects[change.kind]
        name = name_of(change.thing)
        if name in objects and _version_of(objects[name]) > _version_of(change.thing):
            return
        if change.is_gone:
            objects.pop(name, None)
        else:
            objects[name] = change.thing

    async def create(self, thing: JSON) -> JSON:
        metadata = thing["metadata"] | {"namespace": self.api.namespace}
        return self._keep(await self.api.create(thing | {"metadata": metadata}))

    async def update(self, thing: JSON) -> JSON:
        return self._keep(await self.api.update(thing))

    async def set_status(self, thing: JSON, status: JSON) -> JSON:
        """Replace the status, unless it is the same. Raises ConflictError if the object has changed."""
        if status == status_of(thing):
            return thing
        return self._keep(await self.api.update_status(thing | {"status": status}))

    def _keep(self, thing: JSON) -> JSON:
        self.apply(Change(thing["kind"], thing, is_gone=False))
        return thing


class Controller:
    """`observe` sees each event and wakes names. `reconcile` is then called for each name, and again if it fails."""

    def __init__(self, cache: Cache) -> None:
        self.cache = cache
        self.now = cache.api.now
        self.is_frozen = False
        self.lag = 0.0
        """The seconds that a name spends in the queue after it is due."""
        self._due: dict[str, float] = {}

    def observe(self, change: Change) -> None:
        raise NotImplementedError

    async def reconcile(self, name: str) -> None:
        raise NotImplementedError

    def wake(self, name: str, after: float = 0.0) -> None:
        """Of two times for one name, the earlier one counts."""
        if after < inf:
            self._due[name] = min(self.now() + after, self._due.get(name, inf))

    async def work(self) -> bool:
        """Reconcile the names that are due, and return whether there were any."""
        if self.is_frozen:
            return False
        now = self.now()
        names = [name for name, due in self._due.items() if due + self.lag <= now]
        for name in names:
            del self._due[name]
            try:
                await self.reconcile(name)
            except NotFoundError:
                pass
            except KubeError:
                self.wake(name, _RETRY_SECONDS)
        return bool(names)


def name_of(thing: JSON) -> str:
    return thing["metadata"]["name"]


def uid_of(thing: JSON) -> str:
    return thing["metadata"]["uid"]


def status_of(thing: JSON) -> JSON:
    return thing.get("status") or {}


def phase_of(thing: JSON) -> str:
    return status_of(thing).get("phase") or "Pending"


def is_deleted(thing: JSON | None) -> bool:
    """Whether the object is gone or terminating."""
    return thing is None or "deletionTimestamp" in thing["metadata"]


def has_ended(pod: JSON) -> bool:
    """Whether the containers have stopped for good. A Pod that the kubelet has evicted stays, as Failed."""
    return phase_of(pod) in ("Failed", "Succeeded")


def is_ready(pod: JSON) -> bool:
    return not (is_deleted(pod) or has_ended(pod)) and condition_of(status_of(pod), "Ready").get("status") == "True"


def condition_of(status: JSON, condition_type: str) -> JSON:
    """Return a condition, or {}."""
    return next((each for each in status.get("conditions") or () if each["type"] == condition_type), {})


def with_conditions(status: JSON, now: float, conditions: Iterable[tuple[str, bool, str]]) -> JSON:
    """Return the status with these conditions set, each as type, truth and reason. Those of other types stay."""
    by_type = {each["type"]: each for each in status.get("conditions") or ()}
    for condition_type, is_true, reason in conditions:
        known = by_type.get(condition_type, {})
        since = known["lastTransitionTime"] if known.get("status") == str(is_true) else timestamp(now)
        condition = {"type": condition_type, "status": str(is_true), "reason": reason, "message": ""}
        by_type[condition_type] = condition | {"lastTransitionTime": since}
    return status | {"conditions": list(by_type.values())}


def owned_by(owner: JSON) -> JSON:
    """Return the metadata that makes an object the controller of another."""
    reference = {"apiVersion": GROUP_VERSION, "kind": owner["kind"], "name": name_of(owner), "uid": uid_of(owner)}
    return {"ownerReferences": [reference | {"controller": True}]}


def timestamp(seconds: float) -> str:
    """Format a time in whole seconds, as Go's clients do."""
    return format_time(datetime.fromtimestamp(int(seconds), UTC))


def seconds_at(stamp: str | None) -> float:
    return datetime.fromisoformat(stamp).timestamp() if stamp else -inf


def _version_of(thing: JSON) -> int:
    return int(thing["metadata"]["resourceVersion"])
