"""The services and listen addresses of a server process."""

import stat
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import grpc
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from berth import Client
from testkit.e2e.health import check_health
from testkit.e2e.process import COMMAND, DEADLINE, environment, serving
from testkit.programs.ports import free_port

SERVICES = [f"berth.v1.{name}Service" for name in ("Group", "Inspection", "Placement", "Queue")]


@pytest.mark.costly
async def test_a_port_and_a_socket_serve_the_same(sockets: Path) -> None:
    """One process serves both addresses. Only the owner and the group can access the socket."""
    path = sockets / "berth.sock"
    with serving("--listen", f"unix://{path}") as (server, _):
        answers = []
        for address in server.listen:
            async with Client(address) as client:
                answers.append(await client.server_info())
        assert [answer.counts["runs"] for answer in answers] == [79, 79]
        assert len({answer.instance for answer in answers}) == 1
        assert stat.S_IMODE(path.stat().st_mode) == 0o660


@pytest.mark.costly
def test_health_and_reflection() -> None:
    """All services and the writer are healthy; a client without proto files finds the services and their methods."""
    with serving() as (_, address), grpc.insecure_channel(address) as channel:
        for service in ("", *SERVICES, "berth.v1.Writer"):
            assert check_health(channel, service) == "SERVING"
        database = ProtoReflectionDescriptorDatabase(channel)
        assert [name for name in database.get_services() if name.startswith("berth.")] == SERVICES
        methods = DescriptorPool(database).FindServiceByName("berth.v1.PlacementService").methods_by_name
        by_id = {"RenewReservation", "GetReservation", "Release"}
        by_id |= {"RenewReservations", "WaitForReservation", "TransferReservation"}
        assert {"Filter", "Score", "Plan", "PlanBatch", "Reserve", "Bind", *by_id} == set(methods)


@pytest.mark.costly
def test_a_reader_serves_without_deciding() -> None:
    """PlacementService is SERVING, but the Writer health check is NOT_SERVING."""
    with serving("--role", "reader") as (_, address), grpc.insecure_channel(address) as channel:
        assert check_health(channel, "berth.v1.PlacementService") == "SERVING"
        assert check_health(channel, "berth.v1.Writer") == "NOT_SERVING"


@pytest.mark.costly
def test_without_reflection_there_is_none() -> None:
    with serving("--reflection", "false") as (_, address), grpc.insecure_channel(address) as channel:
        with pytest.raises(grpc.RpcError) as caught:
            ProtoReflectionDescriptorDatabase(channel).get_services()
        assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.costly
def test_it_shows_what_it_serves() -> None:
    """`--show` prints its summary even if stdout is a pipe."""
    with serving("--show") as (server, address):
        while (line := server.line()) is not None and "PlacementService/Score" not in line:
            pass
        shown = "\n".join(server.said)
        assert "WAITING RUN" in shown
        assert f"    {address} berth.v1.PlacementService/Score" in shown


@pytest.mark.one_in(3)
@pytest.mark.parametrize("flags", [["--version"], ["--help"], ["serve", "--help"]], ids=" ".join)
def test_asking_the_command_itself(flags: list[str]) -> None:
    """Version and help go to stdout, with exit code 0."""
    done = subprocess.run(  # noqa: S603 -- flags of the tests
        [COMMAND, *flags], capture_output=True, text=True, timeout=DEADLINE, check=True, env=environment()
    )
    assert done.stdout.startswith(("Usage: berth-server", "berth-server, version "))
    assert done.stderr == ""


@pytest.mark.costly
def test_a_series_is_exported_before_its_first_use() -> None:
    address = f"127.0.0.1:{free_port()}"
    with serving("--metrics-listen", address), urlopen(f"http://{address}/metrics", timeout=DEADLINE) as response:
        scrape = response.read().decode()
    assert 'berth_preemptions_total{result="failed"} 0.0' in scrape
    assert ("process_cpu_seconds_total" in scrape) == (sys.platform == "linux")
