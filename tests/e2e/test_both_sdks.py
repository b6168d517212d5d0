"""The situations of a hold, each with one right outcome for the Python SDK and the Go package.

Both talk to the real gRPC server and service, on an API server in memory. docs/reference/go.md lists the differences.
"""

import asyncio
import re
import socket
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, replace
from functools import partial

import grpc
import pytest
import trustme

from berth_server.api.errors import ALWAYS_PASSING, PlacementError, Reason
from berth_server.api.ports import RefusedError, ThrottledError
from berth_server.config.addresses import TcpAddress
from berth_server.objects.item import PLACED_BY
from berth_server.placement.callers.end_causes import END_CAUSES, NEW_LEADER
from berth_server.placement.callers.wait_for_reservation import REASON_SECONDS
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.errors import status_of
from berth_server.rpc.server import build_server
from testkit.cluster.berth import until
from testkit.e2e import go
from testkit.e2e.interposer import Balancer, interposed, never
from testkit.e2e.sdk_holders import Flags, GoHolder, PythonHolder
from testkit.groups.group_objects import member_pod, pod_group
from testkit.paths import ROOT
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

pytestmark = [pytest.mark.programs, pytest.mark.timeout(900)]
MINE = {"labels": {PLACED_BY: "holder"}}
PODS = ("alone", "successor", "member", "peer")
PATIENCE = 60


@dataclass(frozen=True)
class Life:
    """What a holder does, and the Pods that it binds."""

    pod: str
    bound: tuple[str, ...]
    group: bool = False
    wait: float = 0
    successor: str = ""


ITEM = Life("alone", ("alone",))
WAITING_ITEM = Life("alone", ("alone",), wait=-1)
TRANSFER = Life("alone", ("successor",), successor="successor")
GROUP = Life("member", ("member", "peer"), group=True)
WAITING_GROUP = Life("member", ("member", "peer"), group=True, wait=600)
CALLS = {
    "Plan": ("Plan", ITEM),
    "wait of an item": ("WaitForReservation", WAITING_ITEM),
    "transfer": ("TransferReservation", TRANSFER),
    "Bind": ("Bind", ITEM),
    "ReserveGroup": ("ReserveGroup", GROUP),
    "wait of a group": ("WaitForReservation", WAITING_GROUP),
    "BindGroup": ("BindGroup", GROUP),
}
RELEASES = {"item": ("Release", ITEM), "group": ("ReleaseGroup", GROUP)}


class World:
    """A leader behind the interposer, and a holder."""

    def __init__(self, new_holder, stack):
        self.is_watch_behind = False
        self._new_holder = new_holder
        self._stack = stack

    async def start(self):
        pods = [pod_json(name, **MINE) for name in PODS[:2]] + [member_pod(name, **MINE) for name in PODS[2:]]
        self.h = await Preempting(node_json(cpu="4"), pod_group("g", 2), *pods).start()
        self.proxy = await self._stack.enter_async_context(interposed(await self._serve()))
        self._stack.callback(asyncio.create_task(self._drive()).cancel)
        return self

    async def _serve(self):
        h = self.h
        deadlines = CallDeadlines(clock=h.clock)
        server = build_server([TcpAddress("127.0.0.1", 0)], h.service, h.inspector, h.metrics, deadlines=deadlines)
        await server.start()
        self._stack.push_async_callback(server.stop, 0)
        return str(server.addresses[0])

    async def _drive(self):
        while True:
            if not self.is_watch_behind:
                await self.h.drive()
            await asyncio.sleep(0.02)

    async def fail_over(self, *, is_stored):
        if is_stored:
            await self.h.run_for(2)
        self.h = await Preempting(after=self.h).start()
        self.proxy.server = await self._serve()

    async def launch(self, life, **flags):
        usual = Flags(self.proxy.address, self.path(life.pod), group=life.group, wait=life.wait)
        if life.successor:
            flags.setdefault("transfer", self.path(life.successor))
        if late_answer in self.proxy.faults.values():
            flags["timeout"] = 2
        self.holder = self._new_holder()
        self.holder.start(replace(usual, **flags))
        self._stack.push_async_callback(self.holder.stop)

    def path(self, pod, *, with_version=False):
        metadata = self.h.get(pod)["metadata"]
        return f"ns,{pod},{metadata['uid']},{metadata['resourceVersion'] if with_version else ''}"

    async def hold(self, life, **flags):
        await self.launch(life, **flags)
        await until(lambda: self.holder.lines, "the holder has an answer")
        assert self.holder.lines == ["held"], self.holder.message

    async def wait_in_line(self, life, **flags):
        await self.cordon(is_cordoned=True)
        await self.launch(life, **flags)
        await self.until_waiting()

    async def until_waiting(self):
        await until(lambda: self.h.service.reader.waiters.with_open_call, "the holder waits")
        await self.h.drive()

    async def cordon(self, *, is_cordoned):
        await self.h.change("Node", "n1", {"spec": {"unschedulable": is_cordoned}}, "")
        await self.h.run_for(2)

    async def tls_proxy(self, ca, name):
        issued = ca.issue_cert(name)
        tls = grpc.ssl_server_credentials([(issued.private_key_pem.bytes(), issued.cert_chain_pems[0].bytes())])
        return await self._stack.enter_async_context(interposed(self.proxy.server, tls))

    async def result(self, command="", patience=PATIENCE):
        """Give the holder its command, and return its last line."""
        if command:
            self.holder.tell(command)
        await asyncio.wait_for(asyncio.shield(self.holder.task), patience)
        assert not self.proxy.faults, "the fault was never met"
        result = self.holder.lines[-1]
        assert self.holder.message or result in ("bound", "released", "cancelled"), "the failure has no sentence"
        return result

    async def left(self):
        """Return the Pods that are bound, and those that are still reserved."""
        await self.h.drive()
        bound = tuple(pod for pod in PODS if node_of(self.h, pod))
        return bound, [reservation.item.name for reservation in self.h.reservations]


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return go.build("./internal/holder", tmp_path_factory.mktemp("go"))


@pytest.fixture
def ca(tmp_path):
    authority = trustme.CA()
    authority.file = str(tmp_path / "ca.crt")
    authority.cert_pem.write_to_path(authority.file)
    return authority


@pytest.fixture(params=["Python", "Go"])
async def world(request, program, caplog):
    new_holder = partial(GoHolder, program) if request.param == "Go" else partial(PythonHolder, caplog)
    async with AsyncExitStack() as stack:
        yield await World(new_holder, stack).start()


async def lost_request(send, context):
    await context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")


async def lost_answer(send, context):
    await send()
    await context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")


async def late_answer(send, context):
    await send()
    return await never()


def refusal(reason, **metadata):
    async def refuse(send, context):
        await context.abort_with_status(status_of(PlacementError(reason, "no.", metadata=metadata, retry_after=0.01)))

    return refuse


NETWORK = {"lost request": lost_request, "lost answer": lost_answer, "late answer": late_answer}
# The client cannot tell a late answer from a long wait. Its pings find a connection that is dead.
CELLS = {
    f"{call}, {name}": (*CALLS[call], fault)
    for call in CALLS
    for name, fault in NETWORK.items()
    if not (call.startswith("wait") and fault is late_answer)
}
# One rule reads all passing errors, so each reason meets another call.
CELLS |= {
    f"{call}, {reason.name}": (*CALLS[call], refusal(reason))
    for call, reason in zip([*CALLS] * 2, sorted(ALWAYS_PASSING, key=str), strict=False)
}
CELLS["wait, its token expires"] = (*CALLS["wait of an item"], refusal(Reason.UNAUTHENTICATED, passing="true"))
CELLS["transfer, marked as passing"] = (*CALLS["transfer"], refusal(Reason.NOT_ELIGIBLE, passing="true"))


@pytest.mark.parametrize(("method", "life", "fault"), CELLS.values(), ids=CELLS)
async def test_a_passing_fault_ends_bound(world, method, life, fault):
    world.proxy.faults[method] = fault
    await world.launch(life)
    assert await world.result("bind") == "bound"
    assert await world.left() == (life.bound, [])


async def test_a_hold_follows_a_transfer_that_its_caller_gave_up(world):
    async def abandoned(send, context):
        await send()
        world.holder.abandon_transfer()
        return await never()

    world.proxy.faults["TransferReservation"] = abandoned
    await world.launch(TRANSFER, abandon=True)
    assert await world.result("bind") == "bound"
    assert await world.left() == (TRANSFER.bound, [])


@pytest.mark.parametrize("name", ["", "berth.test"], ids=["the name of the target", "a TLS name of the caller's own"])
async def test_a_redirect_is_followed(world, ca, name):
    standby = await world.tls_proxy(ca, name or "127.0.0.1")
    leader = await world.tls_proxy(ca, name or "127.0.0.1")
    standby.always = refusal(Reason.NOT_LEADER, leader_address=leader.address)
    await world.launch(ITEM, server=standby.address, ca=ca.file, name=name)
    assert await world.result("bind") == "bound"


@pytest.mark.parametrize("fault", [lost_request, late_answer])
@pytest.mark.parametrize(("method", "life"), RELEASES.values(), ids=RELEASES)
async def test_a_release_is_repeated(world, method, life, fault):
    world.proxy.faults[method] = fault
    await world.launch(life)
    assert await world.result("release") == "released"
    assert await world.left() == ((), [])


@pytest.mark.parametrize("is_applied", [False, True], ids=["before the call", "before the answer"])
@pytest.mark.parametrize(("method", "life"), CALLS.values(), ids=CALLS)
async def test_a_new_leader_binds(world, method, life, is_applied):
    async def crash(send, context):
        if is_applied:
            await send()
        await world.fail_over(is_stored=is_applied)
        await lost_request(send, context)

    world.proxy.faults[method] = crash
    await world.launch(life)
    assert await world.result("bind") == "bound"
    assert await world.left() == (life.bound, [])


@pytest.mark.parametrize(("end", "want"), [("cancel", "cancelled"), ("close", "closed")])
@pytest.mark.parametrize("call", ["Plan", "transfer", "wait of a group", "wait of an item"])
async def test_an_end_before_the_answer_releases_what_was_granted(world, call, end, want):
    async def interrupted(send, context):
        await send()
        getattr(world.holder, end)()
        return await never()

    method, life = CALLS[call]
    world.proxy.faults[method] = interrupted
    await world.launch(life)
    assert await world.result("bind") == want
    assert await world.left() == ((), [])


@pytest.mark.parametrize(("life", "end", "want"), [(ITEM, "cancel", "cancelled"), (GROUP, "close", "closed")])
async def test_an_end_during_the_preparation_releases(world, life, end, want):
    await world.hold(life)
    getattr(world.holder, end)()
    assert await world.result() == want
    assert await world.left() == ((), [])


@pytest.mark.parametrize(
    ("life", "fault"), [(ITEM, late_answer), (GROUP, refusal(Reason.ACCESS_UNKNOWN))], ids=RELEASES
)
async def test_a_loss_ends_the_context_with_its_cause_also_after_a_failed_renewal(world, life, fault):
    world.proxy.faults["RenewReservations"] = fault
    await world.hold(life)
    await world.h.delete("Node", "n1", "")
    assert await world.result() == "lost: CandidateGone"


@pytest.mark.parametrize("life", [ITEM, GROUP], ids=RELEASES)
async def test_another_place_of_a_new_leader_is_a_loss(world, life):
    await world.hold(life)
    world.h.put(node_json("n2", cpu="4"))
    world.h.kill()  # before it can store the reservation, or see that its Node is gone
    await world.h.delete("Node", "n1", "")
    await world.fail_over(is_stored=False)
    assert await world.result() == "lost: NewLeader"
    assert await world.left() == ((), [])


@pytest.mark.parametrize(
    ("life", "failure", "want", "want_bound"),
    [
        pytest.param(ITEM, ThrottledError("busy", retry_after=0), "bound", 1, id="item, throttled"),
        pytest.param(GROUP, ThrottledError("busy", retry_after=0), "bound", 2, id="member, throttled"),
        pytest.param(
            ITEM, RefusedError("forbidden", code=403, reason="Forbidden"), "lost: BindFailed", 0, id="item, refused"
        ),
        pytest.param(
            GROUP, RefusedError("forbidden", code=403, reason="Forbidden"), "lost: BindFailed", 1, id="member, refused"
        ),
    ],
)
async def test_the_api_server_fails_one_bind(world, life, failure, want, want_bound):
    await world.hold(life)
    await world.h.run_for(2)  # the reservation is stored first, and that write must not get the failure
    world.h.store.failures.append(failure)
    assert await world.result("bind") == want
    bound, reserved = await world.left()
    assert (len(bound), reserved) == (want_bound, [])


async def test_a_refused_hold_leaves_another_hold_of_its_owner_alone(world):
    await world.hold(ITEM)
    world.proxy.faults["Plan"] = refusal(Reason.TOO_MANY_HELD)
    await world.launch(ITEM)
    assert await world.result() == "refused: TOO_MANY_HELD"
    assert await world.left() == ((), ["alone"])


async def test_a_final_error_is_not_repeated(world):
    world.proxy.faults["Bind"] = refusal(Reason.PERMISSION_DENIED)
    await world.launch(ITEM)
    assert await world.result("bind") == "refused: PERMISSION_DENIED"
    assert await world.left() == ((), [])


@pytest.mark.parametrize("is_replaced", [False, True], ids=["new", "created again"])
@pytest.mark.parametrize("with_version", [False, True], ids=["by UID", "as an object"])
@pytest.mark.parametrize("call", ["Plan", "wait of an item", "transfer", "ReserveGroup"])
async def test_an_item_that_berth_has_not_seen_is_waited_for(world, call, with_version, is_replaced):
    async def catch_up_afterwards(send, context):
        answer = asyncio.ensure_future(send())
        await asyncio.wait([answer], timeout=0.3)
        assert not (with_version and answer.done()), "the server has not waited for the version"
        world.is_watch_behind = False
        return await answer

    method, life = CALLS[call]
    name = life.successor or life.pod
    await world.h.drive()
    world.is_watch_behind = True
    await world.h.delete("Pod", name)
    if not is_replaced:
        world.h.pump()
    pod = (member_pod if life.group else pod_json)(name, **MINE)
    pod["metadata"]["uid"] = "new"
    world.h.put(pod)
    world.proxy.faults[method] = catch_up_afterwards
    await world.launch(life, **{"transfer" if life.successor else "pod": world.path(name, with_version=with_version)})
    assert await world.result("bind") == "bound"
    assert await world.left() == (life.bound, [])


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param({"pod": "ns,none,uid,"}, "refused: UNKNOWN_ITEM", id="no such Pod"),
        pytest.param({"profile": "other"}, "refused: INVALID_FIELD", id="a profile with a wait"),
    ],
)
async def test_a_wrong_argument_ends_an_endless_wait(world, flags, want):
    await world.launch(WAITING_ITEM, **flags)
    assert await world.result() == want


@pytest.mark.parametrize(
    ("mistake", "want"), [("CA", "certificate|handshake"), ("address", "refused"), ("no TLS", ".")]
)
async def test_a_server_that_was_never_reached_is_not_waited_for(world, ca, mistake, want):
    address = (await world.tls_proxy(trustme.CA(), "127.0.0.1")).address
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        if mistake == "address":
            address = f"127.0.0.1:{not_listening.getsockname()[1]}"
        await world.launch(WAITING_ITEM, server=address, ca="" if mistake == "no TLS" else ca.file)
        assert await world.result(patience=20) == "failed: UNAVAILABLE"
    assert re.search(f"{address}.*({want})", world.holder.message, re.IGNORECASE)


@pytest.mark.parametrize("exists", [True, False], ids=["empty", "missing"])
async def test_a_token_that_is_written_late_is_used(world, ca, tmp_path, exists):
    async def check_token(send, context):
        assert dict(context.invocation_metadata())["authorization"] == "Bearer late"
        return await send()

    front = await world.tls_proxy(ca, "127.0.0.1")
    front.always = check_token
    token = tmp_path / "token"
    if exists:
        token.touch()
    await world.launch(ITEM, server=front.address, ca=ca.file, token=str(token))
    await until(lambda: "token" in world.holder.log, "the holder logs the problem")
    token.write_text("late\n")
    assert await world.result("bind") == "bound"


@pytest.mark.parametrize(
    ("life", "command", "want"),
    [(ITEM, "release", "released"), (GROUP, "release", "released"), (TRANSFER, "bind", "bound")],
)
async def test_a_slow_server_gets_time_for_each_call(world, life, command, want):
    async def slow(send, context):
        await asyncio.sleep(1.2)
        return await send()

    await world.hold(life, term=3)
    world.proxy.always = slow
    assert await world.result(command) == want
    assert await world.left() == (life.bound if command == "bind" else (), [])


async def test_ctrl_c_does_not_wait_for_an_absent_server(world):
    await world.hold(ITEM)
    world.proxy.always = lost_request
    await until(lambda: world.holder.notices, "the outage is reported")
    world.holder.cancel()
    assert await world.result(patience=20) == "cancelled"
    assert world.holder.notices.count("Unavailable") == 1


@pytest.mark.parametrize("code", [0, 1, 2, 8], ids=["NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "CANCEL"])
async def test_a_wait_outlasts_the_reset_of_its_stream(world, code):
    balancer = Balancer(world.proxy.server)
    with closing(await asyncio.start_server(balancer.relay, "127.0.0.1", 0)) as front:
        await world.wait_in_line(WAITING_ITEM, server=f"127.0.0.1:{front.sockets[0].getsockname()[1]}")
        await asyncio.sleep(0.1)  # Python polls for its first connection
        balancer.reset(code)
        await world.cordon(is_cordoned=False)
        assert await world.result("bind") == "bound"


@pytest.mark.parametrize(("life", "pods"), [(ITEM, ["alone"]), (GROUP, ["member", "peer"])], ids=RELEASES)
async def test_a_deletion_between_two_leaders_is_not_blamed_on_the_new_one(world, life, pods):
    await world.hold(life)
    await world.h.run_for(2)
    world.is_watch_behind = True
    for pod in pods:
        await world.h.delete("Pod", pod)
    await world.fail_over(is_stored=False)
    assert await world.result() == "lost: ItemChanged"


@pytest.mark.parametrize("is_seen", [True, False], ids=["later", "before the watch shows the bind"])
@pytest.mark.parametrize("call", ["Plan", "wait of an item", "ReserveGroup", "wait of a group"])
async def test_a_second_pass_is_already_bound(world, call, is_seen):
    _, life = CALLS[call]
    await world.hold(life)
    world.is_watch_behind = not is_seen
    assert await world.result("bind") == "bound"
    if is_seen:
        await world.h.drive()
    await world.launch(life)
    assert await world.result("bind") == "already bound"


@pytest.mark.parametrize("has_label", [True, False], ids=["labelled", "unlabelled"])
@pytest.mark.parametrize("life", [WAITING_ITEM, WAITING_GROUP], ids=RELEASES)
async def test_a_wait_reports_its_reason_once_and_keeps_its_turn(world, life, has_label):
    async def free_the_node_first(send, context):
        await world.cordon(is_cordoned=False)
        assert await world.left() == ((), []), "the driver has taken the item between two calls"
        return await send()

    await world.wait_in_line(life)
    for pod in () if has_label else life.bound:
        await world.h.change("Pod", pod, {"metadata": {"labels": {PLACED_BY: None}}})
    world.proxy.faults["WaitForReservation"] = free_the_node_first
    world.h.clock.advance(REASON_SECONDS)
    assert await world.result("bind") == "bound"
    assert world.holder.notices == [f"ns/{life.pod} Unschedulable"]
    assert "Unschedulable" in world.holder.log


async def test_a_wait_reports_each_change_of_its_reason(world):
    await world.h.delete("Pod", "peer")
    await world.wait_in_line(WAITING_GROUP)
    for step in range(6):
        if step == 3:
            world.h.put(member_pod("peer", **MINE))
        await world.h.run_for(REASON_SECONDS)
        await world.until_waiting()
    await world.cordon(is_cordoned=False)
    assert await world.result("bind") == "bound"
    assert world.holder.notices == ["ns/member WaitingForGroupMembers", "ns/member Unschedulable"]


async def test_a_failed_renewal_is_reported(world):
    world.proxy.faults["RenewReservations"] = refusal(Reason.PERMISSION_DENIED)
    await world.hold(ITEM)
    await until(lambda: world.holder.notices, "the failure is reported")
    assert await world.result("bind") == "bound"
    assert world.holder.notices == ["RenewalFailed"]
    assert "could not be renewed" in world.holder.log


def test_go_has_a_constant_for_each_cause():
    constants = re.findall(r'Cause(\w+) += "\1"', (ROOT / "go/berth/errors.go").read_text())
    assert set(constants) == {loss.cause for loss in (*END_CAUSES.values(), NEW_LEADER)}


def test_the_tests_on_the_virtual_clock_of_go_pass():
    go.run("test", "-vet=off", "./berth")


async def test_reserve_takes_the_answer_of_a_score_by_name(world):
    await world.launch(ITEM, pod="ns,alone,,", score=True)
    assert await world.result("bind") == "bound"
    assert await world.left() == (ITEM.bound, [])
