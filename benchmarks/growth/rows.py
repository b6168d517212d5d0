"""What is timed. A row's name starts with an RPC, or with `berth` and a verb."""

from collections.abc import Callable
from typing import Final

import grpc

import berth
from benchmarks.growth.site import HOLD_SECONDS, Site
from berth import listing
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1 import queue_service_pb2_grpc as queue_grpc

Row = Callable[[Site], float]
_WAITS: Final = "default/waits-7"
_EXAMPLE: Final = "examples/gang.yaml"


def _first(stream: Callable[[], object]) -> object:
    return next(iter(stream()))  # type: ignore[call-overload]


def _gang(site: Site) -> berth.items.GroupLike:
    (group,) = site.client.list_groups(namespace="default", names=[site.free_gang()]).groups
    return berth.pod_group(group.key.name, uid=group.key.uid)


def _reserved_gang(site: Site) -> berth.items.GroupLike:
    gang = _gang(site)
    site.client.reserve_group(gang, hold=HOLD_SECONDS)
    return gang


def _renew_reservations(site: Site) -> float:
    renewal = placement_pb.Renewal(reservation_ids=[site.reservation().id], hold={"seconds": HOLD_SECONDS})
    return site.time(site.client.renew_reservations, [renewal])


def _pop(site: Site) -> float:
    client = site.undriven.client
    attempts: list[queue_pb.PoppedItem] = []
    seconds = site.time(lambda: attempts.extend(client.pop()))
    client.done(attempts[0].attempt_id)
    return seconds


def _done(site: Site) -> float:
    """End the attempt on a Run that was rejected."""
    client = site.undriven.client
    while not (attempt := client.pop()[0]).item.run.name.startswith("waits"):
        client.done(attempt.attempt_id)
    client.plan(attempt.item, attempt_id=attempt.attempt_id)
    return site.time(client.done, attempt.attempt_id)


def _drive(site: Site) -> float:
    request = queue_pb.DriveRequest(calls=[queue_pb.DriveCall(id=1, pop=queue_pb.PopRequest(max_items=1))])
    responses: list[queue_pb.DriveResponse] = []
    with grpc.insecure_channel(site.undriven.target) as channel:
        stub = queue_grpc.QueueServiceStub(channel)
        seconds = site.time(lambda: responses.append(next(stub.Drive(iter([request])))))
    assert responses[0].answers[0].pop.items
    return seconds


def _replay(site: Site) -> float:
    site.time_command(f"dump {site.folder}/replayed.json")
    return site.time_command(f"replay {site.folder}/replayed.json", has_server=False)


def _command(line: str) -> Row:
    return lambda site: site.time_command(line)


ABOUT_ONE_OBJECT: Final[dict[str, Row]] = {
    "Filter": lambda site: site.time(site.client.filter, _WAITS),
    "Score": lambda site: site.time(site.client.score, "default/held-0"),
    "Plan": lambda site: site.time(site.client.plan, site.free_item()),
    "PlanBatch": lambda site: site.time(site.client.plan_batch, [placement_pb.PlanRequest(item=site.free_item())]),
    "Reserve": lambda site: site.time(site.client.reserve, site.free_item(), "free-0"),
    "RenewReservation": lambda site: site.time(site.client.renew_reservation, site.reservation(), hold=HOLD_SECONDS),
    "RenewReservations": _renew_reservations,
    "GetReservation": lambda site: site.time(site.client.get_reservation, site.reservation()),
    "WaitForReservation": lambda site: site.time(site.client.wait_for_reservation, site.free_item(), wait=10),
    "TransferReservation": lambda site: site.time(
        site.client.transfer_reservation, site.reservation(), site.free_item()
    ),
    "Release": lambda site: site.time(site.client.release, site.reservation().id),
    "Bind": lambda site: site.time(site.client.bind, site.reservation()),
    "PlanGroup": lambda site: site.time(site.client.plan_group, _gang(site)),
    "ReserveGroup": lambda site: site.time(site.client.reserve_group, _gang(site)),
    "BindGroup": lambda site: site.time(site.client.bind_group, _reserved_gang(site)),
    "ReleaseGroup": lambda site: site.time(site.client.release_group, _reserved_gang(site)),
    "Explain": lambda site: site.time(site.client.explain, _WAITS),
    "Explain (small pool)": lambda site: site.time(site.client.explain, "small/waits"),
    "Simulate": lambda site: site.time(site.client.simulate, _WAITS),
    "PreviewPreemption": lambda site: site.time(site.client.preview_preemption, berth.pod("large")),
    "berth why run": _command("why run/waits-7"),
    "berth describe run": _command("describe run/waits-7"),
    "berth describe candidate": _command("describe candidate/main-0"),
    "berth describe node": _command("describe node/node-0"),
    "berth describe runtime": _command("describe runtime/main"),
    "berth simulate": _command("simulate run/waits-7"),
    "berth explain": _command("explain run/waits-7"),
    "berth filter": _command("filter run/waits-7"),
    "berth score": _command("score run/held-0"),
    "berth preempt": _command("preempt pod/large --dry-run"),
    "berth plan": lambda site: site.time_command(f"plan run/{site.free_run()}"),
    "berth reserve": lambda site: site.time_command(f"reserve run/{site.free_run()} free-0"),
    "berth bind": lambda site: site.time_command(f"bind run/{site.free_run()} free-0"),
    "berth release": lambda site: site.time_command(f"release {site.reservation().id}"),
}
"""These must cost at most twice as much beside ten times as many other pools."""

ROWS: Final[dict[str, Row]] = ABOUT_ONE_OBJECT | {
    "Pop": _pop,
    "Done": _done,
    "Drive": _drive,
    "WatchQueueStats": lambda site: site.time(_first, site.client.watch_queue_stats),
    "ListRuns": lambda site: site.time_rows(listing.runs),
    "ListPods": lambda site: site.time_rows(listing.pods),
    "ListGroups": lambda site: site.time_rows(listing.groups),
    "ListCandidates": lambda site: site.time_rows(listing.candidates),
    "ListRuntimes": lambda site: site.time_rows(listing.runtimes),
    "ListReservations": lambda site: site.time_rows(listing.reservations),
    "ListPending": lambda site: site.time_rows(listing.pending, include_unqueued=True),
    "ExplainPending": lambda site: site.time(site.client.explain_pending),
    "GetServerInfo": lambda site: site.time(site.client.server_info),
    "WatchDecisions": lambda site: site.time(lambda: list(site.client.watch_decisions(once=True))),
    "Dump": lambda site: site.time(lambda: list(site.client.dump())),
    "berth why -A": _command("why -A"),
    "berth get runs": _command("get runs -A"),
    "berth get runtimes": _command("get runtimes -A"),
    "berth get pending": _command("get pending -A"),
    "berth top": _command("top -A --once"),
    "berth ui": Site.time_first_page,
    "berth watch": _command("watch decisions -A --once"),
    "berth doctor": _command("doctor"),
    "berth dump": lambda site: site.time_command(f"dump {site.folder}/dump.json"),
    "berth replay": _replay,
    "berth history": lambda site: site.time_command("history --cluster examples/history.json", has_server=False),
    "berth version": _command("version"),
    "berth workload": lambda site: site.time_command(f"workload lint {_EXAMPLE}", has_server=False),
    "berth completion": lambda site: site.time_command("completion bash", has_server=False),
}
UNTIMED: Final = frozenset({"berth demo"})
"""It serves a cluster of its own until it is stopped."""
