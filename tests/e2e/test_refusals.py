"""A server that cannot start prints a one-line error. It exits with 2 for a usage error, and with 1 otherwise."""

import json
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

import berth
from berth_server.config.settings import DEFAULT_METRICS_ADDRESS
from testkit.e2e.health import check_health
from testkit.e2e.process import ANY_PORT, Process, process, serving
from testkit.paths import QUICKSTART
from testkit.pods import node_json
from testkit.programs import needs
from testkit.sampling import sampled

FREE_PORTS = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")

# Runs a command without CAP_DAC_OVERRIDE (1) and CAP_NET_BIND_SERVICE (10).
WITHOUT_PRIVILEGES = (
    sys.executable,
    "-c",
    """
import ctypes, os, sys
libc = ctypes.CDLL(None)
for capability in (1, 10):
    libc.prctl(24, capability, 0, 0, 0)
os.execv(sys.argv[1], sys.argv[1:])
""",
)


def refusal(server: Process) -> str:
    """Return the only line of stderr of a server that could not start."""
    assert server.exit_code() == 1
    assert [json.loads(line)["msg"] for line in server.said] in ([], ["starting"])
    (line,) = server.stderr().splitlines()
    assert line.startswith("berth-server: ")
    return line.removeprefix("berth-server: ")


@pytest.fixture
def taken_port() -> Iterator[int]:
    """A port that something else listens on."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


def flags(**given: str) -> list[str]:
    """Return valid server flags, overridden by `given`."""
    usual = {"cluster": str(QUICKSTART), "listen": ANY_PORT, "metrics_listen": "off"}
    return [f"--{name.replace('_', '-')}={value}" for name, value in {**usual, **given}.items()]


@pytest.mark.parametrize(
    ("given", "want_sentence"),
    [
        pytest.param({"driver": "sideways"}, "--driver: must be in-process or off, not 'sideways'", id="choice"),
        pytest.param({"listen": "50051"}, "--listen: must be host:port, such as 127.0.0.1:50051", id="address"),
        pytest.param({"listen": "0.0.0.0:0"}, "cannot listen on 0.0.0.0:0: without authentication only", id="public"),
        pytest.param({"play": "soon"}, "--play: must be a duration above 0 such as 20s, not 'soon'", id="duration"),
        pytest.param({"as_of": "noon"}, "--as-of: must be now or a time such as", id="instant"),
        pytest.param({"config": "/no/such/file"}, "/no/such/file: no such file or directory", id="no-config"),
        pytest.param({"cluster": "/no/such.yaml"}, "/no/such.yaml: No such file or directory", id="no-manifest"),
    ],
)
@pytest.mark.slow
def test_a_wrong_value_is_named(given: dict[str, str], want_sentence: str) -> None:
    """The error names the flag or file, and what is wrong with it."""
    with process(*flags(**given)) as server:
        assert refusal(server).startswith(want_sentence)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("content", "want_sentence"),
    sampled(
        [
            pytest.param("a: [1,\n", "{file}: ", id="broken-yaml"),
            pytest.param("", "{file}: there is no Kubernetes object in it", id="empty"),
            pytest.param("apiVersion: v1\nkind: Pod\n", "{file}: ", id="nameless"),
        ]
    ),
)
def test_a_manifest_that_cannot_be_read_is_named(content: str, want_sentence: str, tmp_path: Path) -> None:
    manifest = tmp_path / "cluster.yaml"
    manifest.write_text(content, encoding="utf-8")
    with process(*flags(cluster=str(manifest))) as server:
        assert refusal(server).startswith(want_sentence.format(file=manifest))


def test_a_wrong_command_line_is_a_usage_error() -> None:
    with process("--cloister", "file.yaml") as server:
        assert server.exit_code() == 2
        assert server.stderr().splitlines()[-1].startswith("Error: No such option")


@pytest.mark.slow
def test_two_servers_do_not_share_a_port() -> None:
    """The second server fails to start, and the first keeps serving."""
    with serving() as (_, address):
        with process(*flags(listen=address)) as second:
            assert refusal(second) == f"cannot listen on {address}: address already in use"
        with grpc.insecure_channel(address) as channel:
            assert check_health(channel) == "SERVING"


def test_several_files_are_merged(tmp_path):
    more = tmp_path / "more.json"
    more.write_text(json.dumps(node_json("further")))
    with process(*flags(), f"--cluster={more}") as server, berth.SyncClient(server.until_serving()) as client:
        nodes = client.list_candidates(kind="Pod").candidates
    assert {"further", "worker-1"} <= {node.candidate.name for node in nodes}


@pytest.mark.costly
def test_the_demo_starts_without_metrics_if_their_default_port_is_taken():
    with socket.socket() as other_server:
        with suppress(OSError):  # another program has the port already
            other_server.bind(("127.0.0.1", DEFAULT_METRICS_ADDRESS.port))
            other_server.listen()
        with process(f"--cluster={QUICKSTART}", f"--listen={ANY_PORT}", "--welcome", "--log-level=info") as server:
            server.until_serving()
    assert "serving no metrics" in "".join(server.said)


@pytest.mark.costly
@pytest.mark.parametrize("more", [[], ["--welcome"]], ids=["a server", "a demo"])
def test_the_port_of_the_metrics_may_be_taken(taken_port, more):
    """The server refuses to start rather than run without the metrics that the user has asked for."""
    where = f"127.0.0.1:{taken_port}"
    with process(*flags(metrics_listen=where), *more) as server:
        fix = "choose another address with --metrics-listen, or give --metrics-listen off"
        assert refusal(server) == f"cannot serve metrics on {where}: address already in use; {fix}"


@pytest.mark.costly
def test_a_socket_that_nobody_listens_on_is_replaced(sockets: Path) -> None:
    """A stale socket file left by a killed server does not block startup."""
    path = sockets / "berth.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    with serving("--listen", f"unix://{path}"), grpc.insecure_channel(f"unix://{path}") as channel:
        assert check_health(channel) == "SERVING"


@pytest.mark.slow
def test_a_socket_in_use_is_left_to_its_owner(sockets: Path) -> None:
    """The second server fails to start, and the first stays reachable on the socket."""
    address = f"unix://{sockets / 'berth.sock'}"
    with serving("--listen", address):
        with process(*flags(listen=address)) as second:
            assert refusal(second) == f"cannot listen on {address}: another server is listening there"
        with grpc.insecure_channel(address) as channel:
            assert check_health(channel) == "SERVING"


@pytest.mark.costly
def test_a_port_that_one_may_not_have() -> None:
    """Binding a privileged port requires CAP_NET_BIND_SERVICE."""
    if not FREE_PORTS.exists() or int(FREE_PORTS.read_text()) <= 81:
        needs.skip("this system gives low ports to everybody")
    with process(*flags(listen="127.0.0.1:81"), wrapper=WITHOUT_PRIVILEGES) as server:
        assert refusal(server) == "cannot listen on 127.0.0.1:81: permission denied"


@pytest.mark.costly
def test_a_folder_that_one_may_not_write_to(sockets: Path) -> None:
    """The server cannot create its socket in a read-only directory."""
    sockets.chmod(0o500)
    address = f"unix://{sockets / 'berth.sock'}"
    with process(*flags(listen=address), wrapper=WITHOUT_PRIVILEGES) as server:
        assert refusal(server) == f"cannot listen on {address}: permission denied"


@pytest.mark.slow
def test_an_unknown_key_stops_the_start_and_is_named_by_its_path(tmp_path: Path) -> None:
    file = tmp_path / "berth.yaml"
    file.write_text("kinds: {pod: {mood: read}}")
    with process(*flags(config=str(file))) as server:
        assert refusal(server).startswith(f"{file}: kinds.pod.mood: is not known")
