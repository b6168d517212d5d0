"""A server with authentication and authorization, whose caller has the rights that the test grants."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from google.protobuf.json_format import ParseDict

from berth_server.objects.access import Right, User
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.placement_service import make_reservation
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.rpc.methods import method_of
from testkit.rpc.rig import ANY_PORT, Rig, serving

ITEM = {"run": {"namespace": "a", "name": "train", "uid": "u"}}
OTHERS = make_reservation(id="others", namespace="a", owner="user:somebody")
OWN = make_reservation(id="own", namespace="a", owner="user:me")
READ = Right("get", "placements", "a")
RESERVE = Right("create", "reservations", "a")
TOKEN = (("authorization", "Bearer me"),)


@dataclass
class Guarded:
    """A server with authentication and authorization enabled."""

    rig: Rig
    reviewer: FakeReviewer

    def may(self, *rights: Right) -> None:
        """Give the caller these rights, and no others."""
        self.reviewer.rights = {("me", right) for right in rights}

    async def call(self, rpc: str, request: dict[str, Any], metadata: Any = TOKEN) -> Any:
        """Call an RPC by its name."""
        method = method_of(rpc)
        stubs: dict[str, Any] = {
            "PlacementService": self.rig.placement,
            "GroupService": self.rig.groups,
            "QueueService": self.rig.queue,
            "InspectionService": self.rig.inspection,
        }
        message = ParseDict(request, method.input_type._concrete_class())
        # An empty request sends nothing on a stream: if a write loses the race with a refusal, gRPC reports INTERNAL.
        said = iter([message] if request else []) if method.client_streaming else message
        call = getattr(stubs[method.containing_service.name], rpc)(said, metadata=metadata, timeout=10)
        # A stream does not end by itself. Its first response shows that it was authorized.
        return await (call.read() if method.server_streaming else call)


@asynccontextmanager
async def guarded(**options: Any) -> AsyncIterator[Guarded]:
    """Run a server with token authentication, by default on loopback without TLS."""
    reviewer = FakeReviewer({"me": User("me")})
    access = access_control(reviewer, _Forgetful(), NullLog())
    async with serving(options.pop("address", ANY_PORT), access=access, **options) as rig:
        rig.service.reservations = {"own": OWN, "others": OTHERS}
        yield Guarded(rig, reviewer)


class _Forgetful(FakeClock):
    """A clock that advances an hour on every read, so cached reviews always expire."""

    def monotonic(self) -> float:
        """See Clock."""
        self.advance(3600)
        return super().monotonic()
