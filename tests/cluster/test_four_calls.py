"""The chart's driver with `--four-calls`, over TLS and with only the chart's rights, on a real API server."""

import asyncio
import signal
from contextlib import ExitStack

import pytest

from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.chart.installed import NAMESPACE, PATIENT_LEASE, account_token, server_kubeconfig, write_server_files
from testkit.cluster.api import admin
from testkit.cluster.gangs import create_gang, create_rack
from testkit.cluster.gates import workload_flags
from testkit.cluster.kruntimes import beating, in_parallel, run_manifest
from testkit.cluster.observer import observing, until_phase
from testkit.cluster.processes import CRDS, running
from testkit.cluster.tcp_proxy import TcpProxy, running_proxy
from testkit.e2e.process import ANY_PORT, process
from testkit.programs.ports import free_port
from testkit.queueing.shares import priority_class

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]
VALUES = {
    "driver": "remote",
    "driverFourCalls": True,
    "kinds": {"run": {"mode": "schedule"}},
    "groups": {"podGroup": "v1beta1"},
}
SLOTS = 60
BACKLOG = 40
GANG = 4


@pytest.fixture
def cluster(binaries, tmp_path_factory):
    with running(binaries, tmp_path_factory.mktemp("own"), CRDS, flags=workload_flags()) as started:
        yield started


@pytest.fixture
def start(chart, cluster, tmp_path):
    """Install the chart. No kubelet runs, so yield functions that start a server and the driver here."""
    rendered = chart.install(cluster.kubeconfig(), NAMESPACE, VALUES)
    write_server_files(rendered, tmp_path)
    (tmp_path / "token").write_text(account_token(cluster, "berth-driver", "berth"))
    source = ("--config", str(tmp_path / "berth.yaml"), "--kubeconfig", server_kubeconfig(cluster, tmp_path))
    (container,) = rendered.named("Deployment", "berth-driver")["spec"]["template"]["spec"]["containers"]
    verb, _target, *flags = (word.replace("/etc/berth", str(tmp_path)) for word in container["args"])
    assert "--four-calls" in flags

    with ExitStack() as stack:

        def server(advertised=""):
            address = f"127.0.0.1:{free_port()}"
            ports = ("--listen", address, "--advertise", advertised or address, "--health-listen", ANY_PORT)
            started = stack.enter_context(process(*source, *ports, "--metrics-listen", "off", *PATIENT_LEASE))
            started.until_serving()
            return started

        yield server, lambda target: stack.enter_context(process("--target", target, *flags, verb=verb))


async def test_a_burst_a_backlog_a_failover_and_a_gang(cluster, start):
    start_server, start_driver = start
    leader = await asyncio.to_thread(start_server)
    await asyncio.to_thread(leader.until, "leading")
    standby = await asyncio.to_thread(start_server)
    async with admin(cluster) as api, observing(cluster) as observer:
        namespace = await api.new_namespace()
        pods = await create_rack(api, namespace, 1, SLOTS)
        observer.knows(*pods)
        async with beating(api, pods):
            await in_parallel(api.create(run_manifest(namespace, f"burst-{n}")) for n in range(SLOTS))
            driver = start_driver(standby.listen[0])  # a Service may pick either replica
            await until_phase(observer, "Scheduled", SLOTS)

            await in_parallel(api.create(run_manifest(namespace, f"backlog-{n}")) for n in range(BACKLOG))
            for number in range(SLOTS):
                await api.patch("Run", namespace, f"burst-{number}", {"status": {"phase": "Succeeded"}})
                if number == BACKLOG // 2:
                    leader.signal(signal.SIGTERM)
            await asyncio.to_thread(standby.until, "leading")
            await until_phase(observer, "Succeeded", SLOTS)
            await until_phase(observer, "Scheduled", BACKLOG)

            await create_gang(api, namespace, "g", GANG)
            await until_phase(observer, "Scheduled", BACKLOG + GANG)
        assert list(observer.judge().values()) == [1] * (SLOTS + BACKLOG + GANG)
    assert not [line for line in driver.warnings() if line.get("reason") == "PERMISSION_DENIED"]


async def test_two_distant_drivers_keep_the_order_across_a_failover(cluster, start):
    start_server, start_driver = start
    service = TcpProxy(lambda: int(leader.listen[0].rpartition(":")[2]), delay=0.02)
    async with admin(cluster) as api, observing(cluster) as observer, running_proxy(service):
        namespace = await api.new_namespace()
        await api.create(priority_class("urgent", 10))
        for name, labels in (("batch", {}), ("urgent", {PRIORITY_LABEL: "urgent"})):
            await in_parallel(api.create(run_manifest(namespace, f"{name}-{n}", labels=labels)) for n in range(SLOTS))
        address = f"127.0.0.1:{service.port}"
        leader = await asyncio.to_thread(start_server, address)
        await asyncio.to_thread(leader.until, "leading")
        standby = await asyncio.to_thread(start_server, address)
        async with beating(api, await create_rack(api, namespace, 1, SLOTS)):
            start_driver(address)
            start_driver(address)
            await until_phase(observer, "Scheduled", 1)
            leader.signal(signal.SIGTERM)
            leader = standby
            await until_phase(observer, "Scheduled", SLOTS)
        placed = [run.metadata.name for run in observer.runs().values() if run.status and run.status.assigned_pod]
        assert set(placed) == {f"urgent-{number}" for number in range(SLOTS)}
