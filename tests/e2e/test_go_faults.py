"""A hold of the Go package meets one fault. It ends bound, or with the true cause, and leaves nothing reserved.

The program is go/internal/holder. It talks to the real gRPC server and service, on an API server in memory.
"""

import asyncio
import signal
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace

import grpc
import pytest

from berth_server.api.errors import ALWAYS_PASSING, PlacementError, Reason
from berth_server.api.ports import RefusedError, ThrottledError
from berth_server.config.addresses import TcpAddress
from berth_server.objects.item import PLACED_BY
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.errors import status_of
from berth_server.rpc.server import build_server
from testkit.e2e import go
from testkit.e2e.interposer import interposed, never
from testkit.group_objects import member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.preempting import Preempting

pytestmark = [pytest.mark.programs, pytest.mark.timeout(900)]
MINE = {"labels": {PLACED_BY: "holder"}}
PODS = ("alone", "successor", "member", "peer")
PATIENCE = 60


@dataclass(frozen=True)
class Life:
    """The flags of the program, and the Pods that it binds."""

    pod: str
    bound: tuple[str, ...]
    flags: tuple[str, ...] = ()
    successor: str = ""


ITEM = Life("alone", ("alone",))
WAITING_ITEM = Life("alone", ("alone",), ("-wait=-1s",))
TRANSFER = Life("alone", ("successor",), successor="successor")
GROUP = Life("member", ("member", "peer"), ("-group",))
WAITING_GROUP = Life("member", ("member", "peer"), ("-group", "-wait=10m"))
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
    """A leader behind the interposer, and the program."""

    def __init__(self, program, stack):
        self._program = program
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
            await self.h.drive()
            await asyncio.sleep(0.02)

    async def fail_over(self, *, is_stored):
        if is_stored:
            await self.h.run_for(2)
        self.h = await Preempting(after=self.h).start()
        self.proxy.server = await self._serve()

    async def launch(self, life):
        flags = [f"-server={self.proxy.address}", f"-pod={self._path(life.pod)}", *life.flags]
        if life.successor:
            flags.append(f"-transfer={self._path(life.successor)}")
        if late_answer in self.proxy.faults.values():
            flags.append("-try=500ms")
        pipe = asyncio.subprocess.PIPE
        self.process = await asyncio.create_subprocess_exec(self._program, *flags, stdin=pipe, stdout=pipe)
        self._stack.push_async_callback(_stop, self.process)

    def _path(self, pod):
        return f"ns/{pod}/{self.h.get(pod)['metadata']['uid']}"

    async def hold(self, life):
        await self.launch(life)
        assert await asyncio.wait_for(self.process.stdout.readline(), PATIENCE) == b"held\n"

    async def result(self, command=""):
        """Give the program its command, and return its last line."""
        if command:
            self.process.stdin.write(f"{command}\n".encode())
        output = await asyncio.wait_for(self.process.stdout.read(), PATIENCE)
        await self.process.wait()
        assert not self.proxy.faults, "the fault was never met"
        return output.decode().splitlines()[-1]

    async def left(self):
        """Return the Pods that are bound, and those that are still reserved."""
        await self.h.drive()
        bound = tuple(pod for pod in PODS if node_of(self.h, pod))
        return bound, [reservation.item.name for reservation in self.h.reservations]


async def _stop(process):
    if process.returncode is None:
        process.kill()
    await process.communicate()
    process.stdin.close()


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return go.build("./internal/holder", tmp_path_factory.mktemp("go"))


@pytest.fixture
async def world(program):
    async with AsyncExitStack() as stack:
        yield await World(program, stack).start()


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
        world.process.send_signal(signal.SIGUSR1)
        return await never()

    world.proxy.faults["TransferReservation"] = abandoned
    await world.launch(replace(TRANSFER, flags=("-abandon",)))
    assert await world.result("bind") == "bound"
    assert await world.left() == (TRANSFER.bound, [])


async def test_a_redirect_is_followed(world):
    """The target always answers so, and only the leader can bind."""

    async def standby(send, context):
        leader = world.proxy.server
        world.proxy.faults["Bind"] = standby
        await refusal(Reason.NOT_LEADER, leader_address=leader)(send, context)

    world.proxy.faults["Bind"] = standby
    await world.hold(ITEM)
    world.process.stdin.write(b"bind\n")
    assert await asyncio.wait_for(world.process.stdout.read(), PATIENCE) == b"bound\n"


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


@pytest.mark.parametrize(("number", "want"), [(signal.SIGINT, "cancelled"), (signal.SIGTERM, "closed")])
@pytest.mark.parametrize("call", ["Plan", "transfer", "wait of a group", "wait of an item"])
async def test_an_end_before_the_answer_releases_what_was_granted(world, call, number, want):
    async def interrupted(send, context):
        await send()
        world.process.send_signal(number)
        return await never()

    method, life = CALLS[call]
    world.proxy.faults[method] = interrupted
    await world.launch(life)
    assert await world.result("bind") == want
    assert await world.left() == ((), [])


@pytest.mark.parametrize(
    ("life", "number", "want"), [(ITEM, signal.SIGINT, "cancelled"), (GROUP, signal.SIGTERM, "closed")]
)
async def test_an_end_during_the_preparation_releases(world, life, number, want):
    await world.hold(life)
    world.process.send_signal(number)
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


def test_the_tests_on_the_virtual_clock_of_go_pass():
    go.run("test", "-vet=off", "./berth")
