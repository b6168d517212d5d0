"""A client copes with replaced certificates, a proxy in the environment, and forks."""

import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
import trustme

import berth
from berth import channel, in_cluster, pipes, tokens
from berth.testing import Cluster
from berth_server.api.errors import PlacementError, Reason
from testkit.rpc.rig import ANY_PORT, serving
from testkit.rpc.tls import TlsFolder


def issue(files):
    """Write the files of the server and of the client, and return the server's certificates."""
    files.write()
    own = files.callers.issue_cert("me")
    files.put("trusted", files.servers.cert_pem.bytes())
    files.put("me.crt", own.cert_chain_pems[0].bytes())
    files.put("me.key", own.private_key_pem.bytes())
    files.put("token", b"t")
    return files.certificates(mutual=True)


def credentials_in(folder):
    files = {"cert_file": folder / "me.crt", "key_file": folder / "me.key", "token_file": folder / "token"}
    return berth.tls_credentials(folder / "trusted", **files)


@pytest.mark.costly
@pytest.mark.parametrize("is_redirected", [False, True], ids=["target", "leader"])
@pytest.mark.parametrize("replaced", ["servers", "callers"])
@pytest.mark.parametrize("kind", [berth.Client, berth.StreamClient])
async def test_a_client_connects_with_the_current_files(tmp_path, kind, replaced, is_redirected):
    files = TlsFolder(tmp_path)
    async with serving(certificates=issue(files)) as standby, serving(certificates=issue(files)) as leader:
        address = leader.server.addresses[0]
        standby.service.failure = PlacementError(Reason.NOT_LEADER, "no.", metadata={"leader_address": str(address)})
        target = standby.server.addresses[0] if is_redirected else address
        async with kind(str(target), credentials=credentials_in(tmp_path)) as client:
            await client.score("train")
            await leader.server.stop(0)
            setattr(files, replaced, trustme.CA())
            async with serving(address, certificates=issue(files)):
                assert (await client.score("train")).chosen.name == "py-1"


@pytest.mark.parametrize("content", [None, b"", b"-----BEGIN"], ids=["missing", "empty", "half written"])
@pytest.mark.parametrize("name", ["trusted", "me.crt", "me.key"])
def test_an_unusable_file_leaves_the_last_credentials(tmp_path, name, content):
    files = TlsFolder(tmp_path)
    issue(files)
    credentials = credentials_in(tmp_path)
    before = credentials.current()
    (tmp_path / name).unlink()
    if content is not None:
        files.put(name, content)
    assert credentials.current() is before


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_replaced_ca_may_have_any_encoding_of_the_first(tmp_path, encoding):
    files = TlsFolder(tmp_path)
    issue(files)
    credentials = credentials_in(tmp_path)
    before = credentials.current()
    files.put("trusted", f"# Zürich\n{trustme.CA().cert_pem.bytes().decode()}".encode(encoding))
    assert credentials.current() is not before


@pytest.mark.costly
async def test_a_client_in_a_pod_follows_the_published_ca(tmp_path, monkeypatch):
    files = TlsFolder(tmp_path)
    issue(files)

    def config_map(*_):
        return 200, json.dumps({"data": {"address": str(address), "ca.crt": (tmp_path / "trusted").read_text()}})

    monkeypatch.setattr(in_cluster, "_get", config_map)
    monkeypatch.setattr(in_cluster, "ACCOUNT_FOLDER", tmp_path)
    monkeypatch.setattr(in_cluster, "READ_CA_AGAIN_SECONDS", 0)
    async with serving(ANY_PORT, certificates=files.certificates(mutual=False)) as first:
        address = first.server.addresses[0]
        async with berth.Client.in_cluster("system") as client:
            await client.score("train")
            await first.server.stop(0)
            issue(TlsFolder(tmp_path))
            async with serving(address, certificates=files.certificates(mutual=False)):
                assert (await client.score("train")).chosen.name == "py-1"


def write_to_pipe(path, content):
    threading.Thread(target=path.write_bytes, args=[content], daemon=True).start()


@pytest.mark.costly
@pytest.mark.parametrize("piped", ["trusted", "me.crt", "me.key", "token", "trusted me.crt me.key token"])
async def test_a_pipe_needs_to_be_written_only_once(tmp_path, piped, monkeypatch):
    monkeypatch.setattr(tokens, "READ_AGAIN_SECONDS", 0)
    files = TlsFolder(tmp_path)
    certificates = issue(files)
    for path in map(tmp_path.joinpath, piped.split()):
        content = path.read_bytes()
        path.unlink()
        os.mkfifo(path)
        write_to_pipe(path, content)
    credentials = credentials_in(tmp_path)
    async with (
        serving(certificates=certificates) as rig,
        berth.Client(str(rig.server.addresses[0]), credentials=credentials) as client,
    ):
        assert (await client.score("train")).chosen.name == "py-1"

    before = credentials.current()  # the other files may still be replaced
    renewed = files.callers.issue_cert("me")
    if "trusted" not in piped:
        files.put("trusted", trustme.CA().cert_pem.bytes())
    elif "me" not in piped:
        files.put("me.crt", renewed.cert_chain_pems[0].bytes())
        files.put("me.key", renewed.private_key_pem.bytes())
    assert (credentials.current() is before) == (" " in piped)


@pytest.mark.parametrize("name", ["token", "link"])
def test_a_pipe_may_serve_a_new_token(tmp_path, name, monkeypatch):
    monkeypatch.setattr(tokens, "READ_AGAIN_SECONDS", 0)
    monkeypatch.setattr(tokens, "_NEXT_WRITER_SECONDS", 60)
    os.mkfifo(tmp_path / "token")
    (tmp_path / "link").symlink_to("token")
    token = tokens._Token(tmp_path / name, lambda: 0)
    for text in ("first", "second"):
        write_to_pipe(tmp_path / "token", text.encode())
        assert token.fresh() == text


def test_a_pipe_without_a_writer_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(tokens, "_WRITER_SECONDS", 0.01)
    os.mkfifo(tmp_path / "ca", 0o400)
    with pytest.raises(OSError, match=r"Nothing was written to this pipe.*/ca"):
        berth.tls_credentials(tmp_path / "ca")


@pytest.mark.parametrize(("content", "limit"), [(b"", "_FIRST_BYTE_SECONDS"), (b"half", "_CLOSE_SECONDS")])
def test_a_pipe_that_stays_open_is_an_error(tmp_path, content, limit, monkeypatch):
    monkeypatch.setattr(tokens, "_WRITER_SECONDS", 0)
    monkeypatch.setattr(pipes, limit, 0)
    os.mkfifo(tmp_path / "ca")
    with (tmp_path / "ca").open("r+b", buffering=0) as writer:
        writer.write(content)
        with pytest.raises(OSError, match=r"keeps this pipe open.*/ca"):
            berth.tls_credentials(tmp_path / "ca")


@pytest.mark.parametrize(
    "script",
    ["printf ab", "sleep 0.05; printf a; sleep 0.05; printf b", r"printf '\377\376a\0b\0'"],
    ids=["quick", "slow", "UTF-16"],
)
def test_the_output_of_a_command_is_read_whole(script):
    with subprocess.Popen(["/bin/sh", "-c", script], stdout=subprocess.PIPE) as writer:  # noqa: S603
        assert tokens._Token(Path(f"/dev/fd/{writer.stdout.fileno()}"), time.monotonic).fresh() == "ab"


def test_an_endless_pipe_is_refused():
    with (
        subprocess.Popen(["/bin/cat", "/dev/zero"], stdout=subprocess.PIPE) as writer,
        pytest.raises(OSError, match=r"/dev/fd/.*larger than the limit"),
    ):
        berth.tls_credentials(f"/dev/fd/{writer.stdout.fileno()}")


LOCAL = ["127.0.0.1:1", "127.3.2.1:1", "[::1]:1", "LOCALHOST:1", "dns:///localhost:1", "ipv4:127.0.0.1:1", "localhost"]


@pytest.mark.parametrize("target", [*LOCAL, "192.0.2.1:1", "berth.svc:1", "localhost.example:1"])
def test_only_loopback_ignores_a_proxy_and_every_idle_connection_is_checked(target, monkeypatch):
    monkeypatch.setattr("grpc.aio.insecure_channel", lambda _target, options: dict(options))
    options = channel.open_channel(target)
    assert options.get("grpc.enable_http_proxy", 1) == (target not in LOCAL)
    assert options["grpc.keepalive_permit_without_calls"]


FORKING = """
import asyncio, gc, os, signal, sys
import grpc

async def connect():
    return grpc.aio.insecure_channel(sys.argv[1])

{parent}
gc.collect()
if os.fork() == 0:
    signal.alarm(30)
    import berth
    try:
        with berth.SyncClient(sys.argv[1]) as own:
            own.server_info()
        print("works", flush=True)
    except RuntimeError as error:
        print(error, flush=True)
    os._exit(0)
os.wait()
os._exit(0)
"""
OWN = "import berth; client = berth.SyncClient(sys.argv[1])"
FOREIGN = "other = asyncio.run(connect())"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("parent", "want"),
    [
        pytest.param(OWN, "works", id="unused"),
        pytest.param(f"{OWN}; client.__enter__().server_info(); client.close()", "works", id="closed"),
        pytest.param(f"{OWN}; client.__enter__().server_info()", "before fork()", id="open"),
        pytest.param(f"import berth; {FOREIGN}", "before fork()", id="another library's"),
        pytest.param(FOREIGN, "before fork()", id="only the child imports berth"),
        pytest.param(f"{FOREIGN}; asyncio.run(other.close()); del other", "works", id="another library's is closed"),
    ],
)
def test_a_new_client_in_a_forked_child_never_hangs(parent, want):
    with Cluster() as cluster:
        command = [sys.executable, "-c", FORKING.format(parent=parent), cluster.target]
        assert want in subprocess.run(command, capture_output=True, text=True, check=True).stdout  # noqa: S603
