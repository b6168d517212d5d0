"""Authentication and authorization, with real ServiceAccount tokens and the RBAC of a real API server."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final

import grpc
import grpc.aio
import pytest
from google.protobuf.json_format import ParseDict

from berth.v1.group_service_pb2_grpc import GroupServiceStub
from berth.v1.inspection_service_pb2_grpc import InspectionServiceStub
from berth.v1.placement_service_pb2_grpc import PlacementServiceStub
from berth_server.auth import rights as named
from berth_server.auth.access import RIGHT_SECONDS, TOKEN_SECONDS
from berth_server.objects.access import Right
from testkit.cluster.api import Api, admin
from testkit.cluster.identities import add_account, grant, signed, token_of
from testkit.cluster.processes import Cluster
from testkit.e2e.process import Process, process
from testkit.rpc.methods import method_of

pytestmark = pytest.mark.cluster
OK, DENIED, UNKNOWN = "allowed", "PERMISSION_DENIED", "UNAUTHENTICATED"
ALL: Final = (
    named.READ,
    named.RESERVE,
    named.BIND,
    named.DELETE,
    named.QUEUE,
    named.ITEMS,
    named.CANDIDATES,
    named.RESERVATIONS,
    named.PENDING,
    named.DECISIONS,
    named.DUMPS,
)
IDENTITIES: Final[dict[str, tuple[tuple[Right, ...], tuple[Right, ...]]]] = {
    "nobody": ((), ()),
    "asker": ((named.READ,), ()),
    "lister": ((named.ITEMS, named.CANDIDATES, named.RESERVATIONS, named.PENDING), ()),
    "planner": ((named.READ, named.RESERVE), ()),
    "binder": ((named.BIND,), ()),
    "tenant": (ALL, ()),
    "viewer": ((), (named.READ, named.ITEMS, named.CANDIDATES, named.RESERVATIONS, named.PENDING)),
    "driver": ((), ALL),
}
"""Each identity's rights in namespace `a`, and cluster-wide. No identity has rights specific to namespace `b`."""


def calls_in(namespace: str) -> list[tuple[str, dict[str, Any], Right]]:
    """Return each RPC with a request for that namespace and the right that it requires."""
    item = {"run": {"namespace": namespace, "name": "x", "uid": "u"}}
    candidate = {"name": "p", "uid": "u"}
    return [
        ("Filter", {"item": item}, named.READ),
        ("Score", {"item": item}, named.READ),
        ("Explain", {"item": item}, named.READ),
        ("Simulate", {"steps": [{"item": item}]}, named.READ),
        ("Plan", {"item": item}, named.RESERVE),
        ("Plan", {"item": item, "dryRun": True}, named.READ),
        ("PlanBatch", {"plans": [{"item": item}]}, named.RESERVE),
        ("Reserve", {"item": item, "candidate": candidate}, named.RESERVE),
        ("Bind", {"target": {"item": item, "candidate": candidate}}, named.BIND),
        ("PlanGroup", {"member": item}, named.READ),
        ("ReserveGroup", {"member": item}, named.RESERVE),
        ("BindGroup", {"member": item}, named.BIND),
        ("ReleaseGroup", {"member": item}, named.RESERVE),
        ("ListGroups", {"namespace": namespace}, named.ITEMS),
        ("ListRuns", {"namespace": namespace}, named.ITEMS),
        ("ListPods", {"namespace": namespace}, named.ITEMS),
        ("ListRuntimes", {"namespace": namespace}, named.CANDIDATES),
        ("ListCandidates", {"namespace": namespace}, named.CANDIDATES),
        ("ListReservations", {"namespace": namespace}, named.RESERVATIONS),
        ("ListPending", {"namespace": namespace}, named.PENDING),
        ("WatchDecisions", {"namespace": namespace, "once": True}, named.DECISIONS),
    ]


def lists() -> list[tuple[str, dict[str, Any], Right]]:
    """Return the calls that cover all namespaces."""
    return [*(each for each in calls_in("") if each[0].startswith(("List", "Watch"))), ("Dump", {}, named.DUMPS)]


@contextmanager
def asking(cluster: Cluster) -> Iterator[Process]:
    """Run a server with Kubernetes authentication and no driver."""
    flags = ("--auth", "kubernetes", "--driver", "off", "--leader-elect", "off", "--metrics-listen", "off")
    kubeconfig = str(cluster.kubeconfig())
    with process("--kubeconfig", kubeconfig, "--listen", "127.0.0.1:0", *flags) as started:
        started.until_serving()
        yield started


class Caller:
    """A client with an optional bearer token."""

    def __init__(self, channel: grpc.aio.Channel, token: str) -> None:
        self._stubs = (PlacementServiceStub(channel), GroupServiceStub(channel), InspectionServiceStub(channel))
        self._metadata = (("authorization", f"Bearer {token}"),) if token else ()

    async def error(self, rpc: str, request: dict[str, Any]) -> grpc.aio.AioRpcError | None:
        """Call an RPC and return its error, or None if it succeeds."""
        method = method_of(rpc)
        stub = next(each for each in self._stubs if hasattr(each, rpc))
        message = ParseDict(request, method.input_type._concrete_class())
        try:
            call = getattr(stub, rpc)(message, metadata=self._metadata, timeout=20)
            _ = [each async for each in call] if method.server_streaming else await call
        except grpc.aio.AioRpcError as error:
            return error
        return None

    async def verdict(self, rpc: str, request: dict[str, Any]) -> str:
        """Call an RPC and return the auth result. An error from the placement logic counts as `allowed`."""
        error = await self.error(rpc, request)
        code = "" if error is None else error.code().name
        assert code not in {"INTERNAL", "UNKNOWN", "UNAVAILABLE", "DEADLINE_EXCEEDED"}, error
        return code if code in {DENIED, UNKNOWN} else OK


@asynccontextmanager
async def calling(server: Process) -> AsyncIterator[grpc.aio.Channel]:
    """Open a channel to the server, with retries off."""
    async with grpc.aio.insecure_channel(server.listen[0], options=[("grpc.enable_retries", 0)]) as channel:
        yield channel


async def in_two_namespaces(api: Api) -> tuple[str, str]:
    return await api.new_namespace(), await api.new_namespace()


async def test_who_may_call_what(shared_cluster: Cluster) -> None:
    """Each identity calls each RPC in its own namespace, in another namespace, and cluster-wide."""
    async with admin(shared_cluster) as api:
        a, b = await in_two_namespaces(api)
        tokens = {}
        for name, (in_a, everywhere) in IDENTITIES.items():
            account = await add_account(api, a, name, [*(each.within(a) for each in in_a), *everywhere])
            tokens[name] = await token_of(api, account, "berth")
        with asking(shared_cluster) as server:
            async with calling(server) as channel:
                found, want = {}, {}
                for name, (in_a, everywhere) in IDENTITIES.items():
                    caller = Caller(channel, tokens[name])
                    for where, calls in (("a", calls_in(a)), ("b", calls_in(b)), ("cluster", lists())):
                        has = everywhere + (in_a if where == "a" else ())
                        for number, (rpc, request, right) in enumerate(calls):
                            cell = (name, where, rpc, number)
                            want[cell] = OK if right in has else DENIED
                            found[cell] = await caller.verdict(rpc, request)
                    want[name, "", "GetServerInfo", 0] = OK
                    found[name, "", "GetServerInfo", 0] = await caller.verdict("GetServerInfo", {})
                assert found == want
                refused = await Caller(channel, tokens["asker"]).error("ListPending", {"namespace": b})
        assert refused is not None
        assert refused.details() == (
            f'pending.placement.berth.dev is forbidden: User "system:serviceaccount:{a}:asker" cannot list resource'
            f' "pending" in API group "placement.berth.dev" in the namespace "{b}"'
        )


async def test_which_tokens_are_taken(shared_cluster: Cluster) -> None:
    """Only a valid token with Berth's audience is accepted. All others get the same error, which gives no cause."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        account = await add_account(api, namespace, "caller", [named.ITEMS.within(namespace)])
        good = await token_of(api, account, "berth")
        gone = await add_account(api, namespace, "gone", [named.ITEMS.within(namespace)])
        of_gone = await token_of(api, gone, "berth")
        await api.send("DELETE", f"/api/v1/namespaces/{namespace}/serviceaccounts/gone")
        tokens = {
            "good": (good, OK),
            "signed": (signed(shared_cluster, account, seconds=600), OK),
            # The API server allows one minute of clock skew.
            "expired": (signed(shared_cluster, account, seconds=-90), UNKNOWN),
            "for the API server": (await token_of(api, account, "https://kubernetes.default.svc"), UNKNOWN),
            "for somebody else": (await token_of(api, account, "vault"), UNKNOWN),
            "without audiences": (shared_cluster.tokens["admin"], UNKNOWN),
            "of an account that is gone": (of_gone, UNKNOWN),
            "changed": (good[:-2] + ("AA" if not good.endswith("AA") else "BB"), UNKNOWN),
            "nonsense": ("nonsense", UNKNOWN),
            "none": ("", UNKNOWN),
        }
        with asking(shared_cluster) as server:
            async with calling(server) as channel:
                found = {}
                for name, (token, _) in tokens.items():
                    caller = Caller(channel, token)
                    found[name] = await caller.verdict("ListRuns", {"namespace": namespace})
                    error = await caller.error("ListRuns", {"namespace": namespace})
                    assert error is None or error.details() == (
                        "The call needs a valid token for the audience berth;"
                        " a Pod's ordinary token needs the setting ordinaryTokens."
                    )
        assert found == {name: want for name, (_, want) in tokens.items()}


@pytest.mark.timeout(120)
async def test_what_is_taken_away_is_gone_soon(shared_cluster: Cluster) -> None:
    """Revocation takes effect when the cache expires: within 10 s for a right, and 60 s for a deleted account."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        account = await add_account(api, namespace, "caller", [])
        binding = await grant(api, account, named.ITEMS.within(namespace), "list")
        token = await token_of(api, account, "berth")
        call = ("ListRuns", {"namespace": namespace})
        with asking(shared_cluster) as server:
            async with calling(server) as channel:
                caller = Caller(channel, token)
                assert await caller.verdict(*call) == OK
                await api.send("DELETE", binding)
                assert await until(caller, call, DENIED) <= RIGHT_SECONDS + 3
                await api.send("DELETE", f"/api/v1/namespaces/{namespace}/serviceaccounts/caller")
                assert await until(caller, call, UNKNOWN) <= TOKEN_SECONDS + 3


async def until(caller: Caller, call: tuple[str, dict[str, Any]], want: str) -> float:
    """Repeat the call until it has that result, and return the elapsed seconds."""
    began = time.monotonic()
    while await caller.verdict(*call) != want:
        assert time.monotonic() - began < 90
        await asyncio.sleep(0.5)
    return time.monotonic() - began
