"""Gives a world of plain Kubernetes JSON to the oracle, and to the engine through the ingest of a real cluster."""

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from berth_server.api.ports import Listing
from berth_server.config.file import PluginConfig
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.kinds.run.plugins import PLUGINS
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.replica import Replica
from berth_server.state.cluster import ClusterState
from testkit.builders import KINDS
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.store import DeafStore
from testkit.oracle.rules import Verdict, judge
from testkit.oracle.worlds import World

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def micros(moment: datetime) -> int:
    """Return the microseconds since the epoch."""
    return (moment - EPOCH) // timedelta(microseconds=1)


def listing(kind: str, objects: Sequence[Mapping[str, Any]], version: int = 1) -> Listing:
    """Return the objects of one kind as an API server lists them."""
    resources = [KINDS.decoder.decode(kind, json.dumps(thing).encode()) for thing in objects if thing["kind"] == kind]
    return Listing(kind, version, resources)


def reader_of(world: World, kinds: Iterable[str] = tuple(KINDS.followed)) -> Reader:
    """Return a reader whose state has `world`'s objects, ingested in the order of `kinds`, and its reservations."""
    clock = FakeClock(wall=micros(world.as_of))
    state = ClusterState(frozen_at=micros(world.as_of))
    ingest = Ingest(DeafStore(), state, KINDS, clock, NullLog())
    for kind in kinds:
        ingest.replace(listing(kind, world.objects))
    for reservation in world.reserved:
        state.reserve(state.items[reservation.run_uid], reservation.pod_uid)
    choices = [PluginConfig("WorkspacePlacement", arguments={"unbound": world.unbound})]
    engines = {"default": {"Run": Engine(build("default", choices, PLUGINS))}}
    return Reader(ingest, KINDS, engines, clock, Replica("test"))


def oracle_verdict(world: World, key: tuple[str, str]) -> Verdict:
    return judge(world.objects, world.as_of, key, reserved=world.reserved, unbound=world.unbound)
