"""Metrics over HTTP and HTTPS, with and without a bearer token."""

import errno
import socket
import ssl
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from urllib.error import HTTPError, URLError

import pytest
import trustme
from prometheus_client import CollectorRegistry, Gauge

from berth_server.config.addresses import TcpAddress
from berth_server.config.tls_files import TlsFiles
from berth_server.observability.metrics import Metrics
from berth_server.web.exposition import MAX_CONNECTIONS, serve_metrics
from berth_server.web.listener import HttpListenError

FIX = "choose another address with --metrics-listen, or give --metrics-listen off"


def test_serves_the_registry_and_gives_the_port_back() -> None:
    """A scrape returns the value that was set, and `close` frees the port."""
    registry = CollectorRegistry()
    Gauge("berth_leader", "1 on the leader.", registry=registry).set(1)
    exposition = serve_metrics(registry, TcpAddress("127.0.0.1", 0))
    try:
        url = f"http://127.0.0.1:{exposition.port}/metrics"
        with urllib.request.urlopen(url) as response:
            assert b"berth_leader 1.0" in response.read()
    finally:
        exposition.close()
    serve_metrics(registry, TcpAddress("127.0.0.1", exposition.port)).close()


@pytest.mark.parametrize("ipv6", [pytest.param(True, id="dual stack"), pytest.param(False, id="IPv6 disabled")])
def test_the_ipv6_wildcard_serves_every_family_of_the_machine(ipv6, monkeypatch):
    class Ipv4Socket(socket.socket):
        """Fails as a kernel that was booted with ipv6.disable=1."""

        def __init__(self, family=-1, *args, **kwargs):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *args, **kwargs)

    if not ipv6:
        monkeypatch.setattr(socket, "socket", Ipv4Socket)
    elif not Path("/proc/net/if_inet6").is_file() or " lo" not in Path("/proc/net/if_inet6").read_text():
        pytest.skip("this machine has no IPv6 loopback address")
    exposition = serve_metrics(CollectorRegistry(), TcpAddress("::", 0))
    try:
        for host in ("127.0.0.1", "[::1]") if ipv6 else ("127.0.0.1",):
            assert scrape(f"http://{host}:{exposition.port}/metrics", "")[0] == 200
    finally:
        exposition.close()


def test_idle_connections_give_way() -> None:
    """Beyond the limit the oldest are closed, and a scrape is answered."""
    exposition = serve_metrics(CollectorRegistry(), TcpAddress("127.0.0.1", 0))
    with ExitStack() as stack:
        stack.callback(exposition.close)
        address = ("127.0.0.1", exposition.port)
        idle = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(MAX_CONNECTIONS + 10)]
        assert scrape(f"http://127.0.0.1:{exposition.port}/metrics", "")[0] == 200
        assert [each.recv(1) for each in idle[:10]] == [b""] * 10


def test_a_port_in_use_is_one_sentence() -> None:
    """The error names the address and the cause."""
    first = serve_metrics(CollectorRegistry(), TcpAddress("127.0.0.1", 0))
    try:
        with pytest.raises(HttpListenError) as caught:
            serve_metrics(CollectorRegistry(), TcpAddress("127.0.0.1", first.port))
    finally:
        first.close()
    assert str(caught.value) == f"cannot serve metrics on 127.0.0.1:{first.port}: address already in use; {FIX}"


def test_an_address_of_another_machine_is_one_sentence() -> None:
    """The operating system's error is reported together with the address."""
    with pytest.raises(HttpListenError) as caught:
        serve_metrics(CollectorRegistry(), TcpAddress("192.0.2.1", 0))
    assert str(caught.value) == f"cannot serve metrics on 192.0.2.1:0: cannot assign requested address; {FIX}"


@pytest.mark.parametrize(
    ("header", "want"),
    [
        pytest.param("Bearer s3cret", 200, id="the token"),
        pytest.param("bearer  s3cret ", 200, id="as HTTP lets it be written"),
        pytest.param("Bearer s3cre", 401, id="a part of it"),
        pytest.param("Bearer \u00fc", 401, id="no ASCII"),
        pytest.param("Basic s3cret", 401, id="another scheme"),
        pytest.param("", 401, id="none"),
    ],
)
def test_a_token_is_asked_for(tmp_path: Path, header: str, want: int) -> None:
    """A request without the token gets no metrics, and no response reveals the token."""
    file = tmp_path / "token"
    file.write_text("s3cret\n")
    with exposed(token_file=file) as url:
        code, body = scrape(url, header)
    assert code == want
    assert (b"berth_leader" in body) == (want == 200)
    assert b"s3cret" not in body


def test_the_token_can_be_replaced(tmp_path: Path) -> None:
    """The file is read at each scrape. While it is missing or empty, all requests are rejected."""
    file = tmp_path / "token"
    file.write_text("old")
    with exposed(token_file=file) as url:
        assert scrape(url, "Bearer old")[0] == 200
        file.write_text("new")
        assert (scrape(url, "Bearer old")[0], scrape(url, "Bearer new")[0]) == (401, 200)
        file.write_text("")
        assert scrape(url, "Bearer ")[0] == 401
        file.unlink()
        assert scrape(url, "Bearer new")[0] == 401


@pytest.mark.parametrize(
    ("content", "want"),
    [
        pytest.param(None, "cannot read the metrics token {file}: no such file or directory", id="gone"),
        pytest.param(" \n", "the metrics token {file} is empty: write a token into it", id="empty"),
    ],
)
def test_a_start_without_a_token_is_one_sentence(tmp_path: Path, content: str | None, want: str) -> None:
    """A configuration mistake must not leave the metrics unprotected."""
    file = tmp_path / "token"
    if content is not None:
        file.write_text(content)
    with pytest.raises(HttpListenError) as caught:
        serve_metrics(CollectorRegistry(), TcpAddress("127.0.0.1", 0), token_file=file)
    assert str(caught.value) == want.format(file=file)


@pytest.mark.costly
def test_metrics_over_tls(tmp_path: Path) -> None:
    """The server reloads its certificate, and accepts only clients with a certificate from the configured CA."""
    servers, callers = trustme.CA(), trustme.CA()
    pair = TlsFiles(tmp_path / "tls.crt", tmp_path / "tls.key", tmp_path / "ca.crt")
    _write(pair, servers)
    callers.cert_pem.write_to_path(tmp_path / "ca.crt")
    with exposed(tls=pair) as url:
        assert scrape(url, context=_trusting(servers, callers))[0] == 200
        for context in (_trusting(servers, None), _trusting(servers, trustme.CA())):
            with pytest.raises((URLError, OSError)):
                scrape(url, context=context)
        pair.key.write_text("half")
        assert scrape(url, context=_trusting(servers, callers))[0] == 200
        renewed = trustme.CA()
        _write(pair, renewed)
        assert scrape(url, context=_trusting(renewed, callers))[0] == 200


def test_a_caller_that_says_nothing_holds_up_nobody(tmp_path: Path) -> None:
    """An idle connection does not block scrapes, either in plain text or before the TLS handshake."""
    servers = trustme.CA()
    pair = TlsFiles(tmp_path / "tls.crt", tmp_path / "tls.key")
    _write(pair, servers)
    for tls, context in ((None, None), (pair, _trusting(servers, None))):
        with exposed(tls=tls) as url:
            port = int(url.rpartition(":")[2].partition("/")[0])
            with socket.create_connection(("127.0.0.1", port)):
                assert scrape(url, context=context)[0] == 200


@contextmanager
def exposed(token_file: Path | None = None, tls: TlsFiles | None = None) -> Iterator[str]:
    """Serve one metric, and yield the URL."""
    registry = CollectorRegistry()
    Gauge("berth_leader", "1 on the leader.", registry=registry).set(1)
    exposition = serve_metrics(registry, TcpAddress("127.0.0.1", 0), token_file=token_file, tls=tls)
    try:
        yield f"http{'s' if tls else ''}://127.0.0.1:{exposition.port}/metrics"
    finally:
        exposition.close()


def scrape(url: str, header: str = "", context: ssl.SSLContext | None = None) -> tuple[int, bytes]:
    """Return the code and the body."""
    request = urllib.request.Request(url, headers={"Authorization": header} if header else {})  # noqa: S310 -- our own
    try:
        with urllib.request.urlopen(request, context=context) as response:  # noqa: S310
            return response.status, response.read()
    except HTTPError as error:
        with error:
            return error.code, error.read()


def _write(pair: TlsFiles, authority: trustme.CA) -> None:
    issued = authority.issue_cert("127.0.0.1")
    issued.private_key_pem.write_to_path(pair.key)
    issued.cert_chain_pems[0].write_to_path(pair.certificate)


def _trusting(servers: trustme.CA, callers: trustme.CA | None) -> ssl.SSLContext:
    context = ssl.create_default_context()
    servers.configure_trust(context)
    if callers is not None:
        callers.issue_cert("prometheus@example.com").configure_cert(context)
    return context


@pytest.mark.parametrize(
    ("files", "sent", "want_status", "want_names"),
    [
        pytest.param({"names_token_file": "names"}, "names", 200, True, id="with the token"),
        pytest.param({"names_token_file": "names"}, "", 200, False, id="without one"),
        pytest.param({"names_token_file": "names"}, "other", 200, False, id="with another"),
        pytest.param({"names_token_file": "missing"}, "missing", 200, False, id="before the Secret is filled"),
        pytest.param(
            {"names_token_file": "names", "token_file": "all"}, "names", 401, False, id="the user's token rules"
        ),
        pytest.param({"names_token_file": "names", "token_file": "all"}, "all", 200, True, id="and opens everything"),
        pytest.param({}, "", 200, True, id="no token is set"),
    ],
)
@pytest.mark.parametrize("query", ["", "?name[]=berth_leader&name[]=berth_pool_slots"], ids=["all", "by name"])
def test_who_gets_the_names_of_tenants(tmp_path, files, sent, query, want_status, want_names):
    for name in ("names", "all"):
        (tmp_path / name).write_text(name)
    registry = CollectorRegistry()
    metrics = Metrics(registry)
    paths = {option: tmp_path / name for option, name in files.items()}
    with closing(serve_metrics(registry, TcpAddress("127.0.0.1", 0), **paths)) as exposition:
        metrics.pool_slots.set_all({("tenant", "py"): 1})
        metrics.team_used_slots.set_all({("tenant", "py", "pay"): 1})
        metrics.pool_waits.max_pools = 1
        metrics.pool_waits.observe(("tenant", "py"), "pay", 1, now=0)
        status, text = scrape(f"http://127.0.0.1:{exposition.port}/metrics{query}", sent and f"Bearer {sent}")
    assert (status, '"tenant"' in str(text)) == (want_status, want_names)
    assert ("berth_leader 0" in str(text)) is (status == 200)
