"""`berth-server doctor` warns about the Nodes and device pools that are shared with another scheduler."""

import json

import pytest
import yaml

from berth_server.app.components import build_kinds
from berth_server.app.neighbours import neighbours
from berth_server.config.addresses import TcpAddress
from berth_server.config.file import Config, PodsConfig, PreemptionConfig, RoutingConfig
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from testkit.objects.devices import allocated, device_claim
from testkit.paths import ROOT
from testkit.pods import node_json, pod_json
from testkit.victims.builders import owned
from testkit.victims.preempting import Preempting

OURS, THEIRS = pod_json("ours", on="n1"), pod_json("theirs", on="n1", scheduler="default-scheduler")
ELSEWHERE = pod_json("elsewhere", on="n2", scheduler="default-scheduler")
DAEMON = owned(pod_json("daemon", on="n1", scheduler="default-scheduler"), "DaemonSet")
CLAIMS = [allocated(device_claim(pod["metadata"]["name"]), "fabric", users=[pod]) for pod in (OURS, ELSEWHERE)]
ROUTING = RoutingConfig(enabled=True, namespaces=("shop",), exempt_namespaces=("hooks",))
ROUTED = Config(pods=PodsConfig("schedule", runtime_pods=True, routing=ROUTING))


class Listed:
    """Stands in for Checkup."""

    def __init__(self, stored):
        self._stored = stored

    async def may(self, right):
        return True

    async def objects(self, api, **_):
        for stored in self._stored:
            if stored["kind"] == api.name:
                yield stored


@pytest.mark.parametrize(
    ("stored", "guard", "want"),
    [
        pytest.param([OURS, THEIRS, ELSEWHERE], "", ["n1"], id="a shared Node"),
        pytest.param([ELSEWHERE], "", ["n2"], id="before Berth's first Pod"),
        pytest.param([OURS, ELSEWHERE, DAEMON], "", [], id="separate Nodes"),
        pytest.param([OURS, THEIRS], "taint", ["n1"], id="the taint does not last"),
        pytest.param([OURS, THEIRS], "extender", [], id="extender"),
        pytest.param([OURS, ELSEWHERE, *CLAIMS], "extender", ["gpu.example.com/fabric"], id="a shared device pool"),
    ],
)
async def test_what_is_shared_without_a_guard(stored, guard, want):
    settings = Settings(extender_listen=TcpAddress("127.0.0.1", 8888) if guard == "extender" else None)
    preemption = PreemptionConfig(enabled=True, taint_nodes=guard == "taint")
    config = Config(pods=PodsConfig(mode="schedule", allocate_devices=True), preemption=preemption)
    findings = neighbours(settings, config, Kinds(build_kinds(settings, config)), Listed(stored))
    assert [finding.says.rpartition(": ")[2] async for finding in findings] == want


@pytest.mark.parametrize(
    ("fields", "want_warnings", "want_evicted"),
    [
        pytest.param({}, 0, ["web"], id="from before routing"),
        pytest.param({"scheduler": "gke.io/optimize-utilization-scheduler"}, 0, ["web"], id="on GKE"),
        pytest.param({"namespace": "kube-system"}, 0, [], id="kube-system"),
        pytest.param({"namespace": "hooks"}, 0, [], id="exempt"),
        pytest.param({"priority": 2 * 10**9}, 0, [], id="system-critical"),
        pytest.param({"namespace": "later"}, 1, [], id="not chosen yet"),
        pytest.param({"scheduler": "third"}, 1, [], id="a third scheduler"),
    ],
)
async def test_both_doctors_and_preemption_know_what_is_routed(fields, want_warnings, want_evicted):
    web = pod_json("web", cpu="2", on="n1", **{"scheduler": "default-scheduler", "namespace": "shop"} | fields)
    stored = [owned(web, "ReplicaSet"), pod_json("ours", cpu="0", on="n1")]
    kinds = Kinds(build_kinds(Settings(), ROUTED))
    assert len([finding async for finding in neighbours(Settings(), ROUTED, kinds, Listed(stored))]) == want_warnings
    harness = await Preempting(node_json("n1"), *stored, pod_json("urgent", cpu="2", priority=9), kinds=kinds).start()
    assert (await harness.inspector.server_info()).counts["unguarded_candidates"] == want_warnings
    await harness.run_for(1)
    assert harness.evicted == want_evicted


@pytest.mark.parametrize(
    ("pods", "names", "want"),
    [
        pytest.param([ELSEWHERE], ("berth",), [], id="a new installation"),
        pytest.param([ELSEWHERE, THEIRS], ("berth",), ["n1"], id="another Pod on a dedicated Node"),
        pytest.param([ELSEWHERE], ("berth", "free"), ["n2"], id="a name without the affinity"),
    ],
)
async def test_an_added_affinity_shows_which_nodes_berth_keeps_away_from(pods, names, want):
    values = yaml.safe_load((ROOT / "examples/helm/second-scheduler.yaml").read_text())
    config = parse_config(
        json.dumps(values["config"] | {"kinds": {"pod": {"mode": "schedule", "schedulerNames": names}}})
    )
    stored = Listed([node_json("n1", labels={"dedicated": "berth"}), node_json("n2"), *pods])
    findings = neighbours(Settings(), config, Kinds(build_kinds(Settings(), config)), stored)
    assert [finding.says.rpartition(": ")[2] async for finding in findings] == want
