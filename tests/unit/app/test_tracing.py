"""The spans of one cycle, and that tracing changes no decision."""

import asyncio
import sys
from typing import Any

import pytest
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from berth_server.api.requests import WaitRequest
from berth_server.app.errors import StartError
from berth_server.app.traced import TracedEngine
from berth_server.app.wiring import build_parts
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.framework.extension_points import CustomPluginError
from berth_server.objects.item import PLACED_BY
from berth_server.observability.tracing import OtelTracer
from berth_server.placement.cycle.plan import Planner
from testkit.builders import run, runtime_pod
from testkit.fakes.log import NullLog
from testkit.groups.group_objects import gang, member_run, pod_group, room
from testkit.harness import PROFILE, Harness

Tree = dict[str, Any]


def tree(exporter: InMemorySpanExporter) -> Tree:
    """Return the spans by name, each with its children, in the order in which they began."""
    spans = sorted(exporter.get_finished_spans(), key=lambda span: span.start_time or 0)
    nodes: dict[int, Tree] = {}
    roots: Tree = {}
    for span in spans:
        assert span.context is not None
        parent = nodes[span.parent.span_id] if span.parent is not None else roots
        nodes[span.context.span_id] = parent[span.name] = {}
    return roots


async def test_the_tree_of_a_cycle(exporter: InMemorySpanExporter, tracer: OtelTracer) -> None:
    """One driver cycle is one span tree, from the snapshot to the bind."""
    harness = await Harness(run("a"), runtime_pod("p1"), engine=TracedEngine(PROFILE, tracer), tracer=tracer).start()
    assert await harness.driver.step(wait=0) == 1
    await harness.driver.wait_for_attempts()
    phases: Tree = {name: {} for name in ("snapshot", "prefilter", "filter", "score", "reserve", "bind")}
    assert tree(exporter) == {"scheduling_cycle": phases}
    (cycle,) = [span for span in exporter.get_finished_spans() if span.name == "scheduling_cycle"]
    assert dict(cycle.attributes or {}) == {"run_uid": "ns/a", "decision_id": "test-1"}


async def test_a_cycle_that_finds_nothing(exporter: InMemorySpanExporter, tracer: OtelTracer) -> None:
    """Without a candidate nothing is reserved or bound."""
    harness = await Harness(run("a"), engine=TracedEngine(PROFILE, tracer), tracer=tracer).start()
    assert await harness.driver.step(wait=0) == 1
    assert list(tree(exporter)["scheduling_cycle"]) == ["snapshot", "prefilter", "filter", "score"]


def failed_spans(exporter: InMemorySpanExporter) -> list[str]:
    return [span.name for span in exporter.get_finished_spans() if not span.status.is_ok]


async def nobody_calls(_harness):
    return []


async def callers_wait(harness):
    """The first Run gets a slot of a new Pod. The second is then beyond the caller's share."""
    calls = [await waits_for(harness, name) for name in "ab"]
    harness.put(room(4))
    await harness.drive()
    assert [call.done() for call in calls] == [True, False]
    return calls


async def waits_for(harness, name):
    call = asyncio.create_task(harness.service.wait_for_reservation(WaitRequest(harness.run(name), "user:me", 600)))
    await harness.rest()
    return call


async def a_caller_has_reserved(harness):
    await harness.reserve("a", owner="user:me")
    return []


LEFT_TO_A_CALLER = [run(name, labels={PLACED_BY: "gateway"}) for name in "ab"]


@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
@pytest.mark.parametrize(
    ("objects", "call"),
    [
        pytest.param([room(4), *LEFT_TO_A_CALLER], nobody_calls, id="left to a caller"),
        pytest.param(LEFT_TO_A_CALLER, callers_wait, id="handed to a caller, or beyond its limit"),
        pytest.param([room(4), run("a")], a_caller_has_reserved, id="reserved by a caller"),
        pytest.param([member_run("a")], nobody_calls, id="its PodGroup is missing"),
        pytest.param([pod_group(), *gang(2, labels={PLACED_BY: "me"})], nobody_calls, id="a labelled gang"),
    ],
)
async def test_an_entry_that_waits_fails_no_span(exporter, tracer, driver, objects, call):
    harness = await Harness(tracer=tracer, driver=driver).start()
    await harness.driver.step(wait=0)  # a caller can wait only if there is a driver
    for each in objects:
        harness.put(each)
    harness.pump()
    calls = await call(harness)
    await harness.drive()
    for open_call in calls:
        open_call.cancel()
    assert any(span.name.endswith("_cycle") for span in exporter.get_finished_spans())
    assert (failed_spans(exporter), harness.placements()) == ([], {})


@pytest.mark.parametrize("driver", [Driver, FourCallDriver])
async def test_a_plugin_that_fails_in_an_attempt_fails_its_span(exporter, tracer, driver, monkeypatch):
    def fail(*_):
        raise CustomPluginError("Mine", "it has a bug")

    monkeypatch.setattr(Planner, "_filter_and_score", fail)
    harness = await Harness(run("a"), runtime_pod("p1"), tracer=tracer, driver=driver).start()
    await harness.driver.step(wait=0)
    await harness.driver.wait_for_attempts()
    assert failed_spans(exporter) == ["scheduling_cycle"]


async def test_decisions_are_the_same(tracer: OtelTracer) -> None:
    """The traced and untraced engines make the same placements."""
    world = [
        *(run(f"r{index}") for index in range(7)),
        *(runtime_pod(f"p{index}", capacity={"runs": 3}) for index in range(3)),
    ]
    plain = await Harness(*world).start()
    traced = await Harness(*world, engine=TracedEngine(PROFILE, tracer), tracer=tracer).start()
    for harness in (plain, traced):
        await harness.driver.step(wait=0)
        await harness.driver.wait_for_attempts()
    assert traced.placements() == plain.placements()
    assert len(plain.placements()) == 7


def test_it_is_off_by_default() -> None:
    assert Settings().traces == "off"


def test_it_says_what_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the `otel` extra is missing, the error says how to install it."""
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk.trace.export", None)
    with pytest.raises(StartError, match=r"needs the extra \[otel\]: .* '\.\[all\]'"):
        build_parts(Settings(traces="otlp"), Config(), NullLog())
