"""`berth-server doctor` warns about the Nodes and device pools that are shared with another scheduler."""

import pytest

from berth_server.app.doctor import neighbours
from berth_server.app.wiring import kinds_of
from berth_server.config.addresses import TcpAddress
from berth_server.config.file import Config
from berth_server.config.kinds import PodsConfig
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from testkit.devices import allocated, device_claim
from testkit.pods import pod_json
from tests.unit.placement.preemption.test_right_victim import owned

OURS, THEIRS = pod_json("ours", on="n1"), pod_json("theirs", on="n1", scheduler="default-scheduler")
ELSEWHERE = pod_json("elsewhere", on="n2", scheduler="default-scheduler")
DAEMON = owned(pod_json("daemon", on="n1", scheduler="default-scheduler"), "DaemonSet")
CLAIMS = [allocated(device_claim(pod["metadata"]["name"]), "fabric", users=[pod]) for pod in (OURS, ELSEWHERE)]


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
        pytest.param([OURS, THEIRS], "taint", [], id="taint"),
        pytest.param([OURS, THEIRS], "extender", [], id="extender"),
        pytest.param([OURS, ELSEWHERE, *CLAIMS], "extender", ["gpu.example.com/fabric"], id="a shared device pool"),
    ],
)
async def test_what_is_shared_without_a_guard(stored, guard, want):
    settings = Settings(extender_listen=TcpAddress("127.0.0.1", 8888) if guard == "extender" else None)
    preemption = PreemptionConfig(enabled=True, taint_nodes=guard == "taint")
    config = Config(pods=PodsConfig(mode="schedule", allocate_devices=True), preemption=preemption)
    findings = neighbours(settings, config, Kinds(kinds_of(settings, config)), Listed(stored))
    assert [finding.says.rpartition(": ")[2] async for finding in findings] == want
