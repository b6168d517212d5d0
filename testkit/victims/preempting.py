"""A service that preempts, on an API whose Pods terminate gracefully, and builders for its tests."""

from dataclasses import dataclass, field
from typing import Any

from berth_server.api.ports import EventType, NoEvents, ObjectRef
from berth_server.config.file import PreemptionConfig
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kube.memory.edits import merge_patch
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SECOND
from berth_server.objects.resources import Identity
from berth_server.objects.timestamps import format_time, instant
from berth_server.objects.writes import DeleteObject, ObjectWrite
from testkit.builders import Json
from testkit.fakes.clock import FakeClock
from testkit.fakes.gated_store import GatedStore
from testkit.groups.group_objects import FOLLOWED
from testkit.harness import Harness, new_metrics
from testkit.kinds import pod_kind
from testkit.pods import ENGINES, POD_PROFILE, SCHEDULING

GRACE_SECONDS = 30
KINDS = Kinds([run_kind(), pod_kind(SCHEDULING)], FOLLOWED)
ALL = {"all": {}}


class GracefulStore(EmbeddedStore):
    """A deletion by the server only marks the Pod as terminating. `refusals` fails the deletions of a name in turn."""

    def __init__(self, kinds: Kinds, clock: FakeClock) -> None:
        super().__init__(Scheme(kinds.followed, kinds.decoder), now=lambda: instant(clock.wall()))
        self.clock = clock
        self.deleted: list[str] = []
        self.refusals: dict[str, list[Exception]] = {}

    async def apply(self, write: ObjectWrite) -> Identity:
        if not isinstance(write, DeleteObject):
            return await super().apply(write)
        assert write.uid, "a deletion needs a UID precondition"
        if self.refusals.get(write.name):
            raise self.refusals[write.name].pop(0)
        ref = ObjectRef(write.kind, write.namespace, write.name, write.uid)
        pod = self.get(ref)
        if not pod["metadata"].get("deletionTimestamp"):
            self.deleted.append(write.name)
            end = format_time(instant(self.clock.wall() + GRACE_SECONDS * SECOND))
            changed = merge_patch(pod, {"metadata": {"deletionTimestamp": end}})
            await self._commit(ref, EventType.MODIFIED, self._encode_next(changed, self._find(ref).uid))
        return Identity(write.name, write.namespace, write.uid)


@dataclass
class Events(NoEvents):
    """Implements `Recorder`. Keeps the name, note and related object of each Preempted Event."""

    preempted: list[tuple[str, str, str]] = field(default_factory=list)
    failed: list[tuple[str, str]] = field(default_factory=list)
    """The name and note of each FailedScheduling Event."""

    def record(self, regarding: ObjectRef, reason: str, note: str, *, related: Any = None, **_: object) -> None:
        if reason == "Preempted":
            self.preempted.append((regarding.name, note, "" if related is None else related.name))
        elif reason == "FailedScheduling":
            self.failed.append((regarding.name, note))


class Preempting(Harness):
    """`settings` are those of PreemptionConfig, unless a whole `config` is given.

    With `after`, it is the next leader of that service's cluster.
    """

    def __init__(
        self,
        *things: Json,
        after: Harness | None = None,
        kinds: Kinds = KINDS,
        reservations=None,
        config=None,
        **settings: Any,
    ) -> None:
        clock = FakeClock() if after is None else after.clock
        self.events = Events()
        if after is not None:
            after.service.reader.replica.leader = False
            after.kill()
        super().__init__(
            *things,
            kinds=kinds,
            engines=ENGINES,
            metrics=new_metrics(kinds, POD_PROFILE),
            clock=clock,
            store=GatedStore(GracefulStore(kinds, clock) if after is None else after.api),
            config=config,
            queue=config and config.queue,
            preemption=config.preemption if config else PreemptionConfig(**{"enabled": True} | settings),
            recorder=self.events,
            reservations=reservations,
        )
        self.log.exception = self._bug

    def _bug(self, event: str, **_: object) -> None:
        raise AssertionError(event)

    @property
    def evicted(self) -> list[str]:
        """The names of the Pods that the server has deleted, sorted."""
        return sorted(self.api.deleted)

    def get(self, name: str, kind: str = "Pod") -> Json:
        return self.api.get(self.ref(kind, name))

    def nominated(self, name: str) -> str:
        return self.get(name)["status"].get("nominatedNodeName") or ""

    def condition(self, name: str, of: str = "PodScheduled", kind: str = "Pod") -> Json:
        conditions = (self.get(name, kind).get("status") or {}).get("conditions") or ()
        return next((each for each in conditions if each["type"] == of), {})

    async def run_for(self, seconds: float, step: float = 1.0) -> None:
        """Drive while time passes."""
        await self.drive()
        for _ in range(round(seconds / step)):
            await self.advance(step)
            await self.drive()

    async def terminate(self, *names: str) -> None:
        """Let terminating Pods disappear, and drive."""
        for name in names:
            assert self.get(name)["metadata"]["deletionTimestamp"]
            await self.delete("Pod", name)
        await self.drive()

    async def write_until(self, *, deleted: int) -> None:
        """With held writes: make one attempt, and answer its writes in order until so many Pods are deleted.

        With 0, stop when the first deletion has been sent.
        """
        self.store.held = True
        await self.driver.step(wait=0)
        await self.rest()
        while len(self.api.deleted) < deleted or (not deleted and self.store.writes[0].related is None):
            await self.store.answer(self.store.writes[0])
            await self.rest()
