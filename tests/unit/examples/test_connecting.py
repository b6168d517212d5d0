"""Each example that uses kubernetes-asyncio reaches the same API servers as Berth's server."""

import asyncio
import base64
import runpy
import ssl
import sys
from argparse import Namespace
from datetime import UTC, datetime, timedelta

import pytest
import trustme
from aiohttp import ClientConnectorCertificateError, test_utils
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from kubernetes_asyncio import config
from kubernetes_asyncio.client import Configuration

import berth.kube
from berth.manifests.limits import SETTINGS_LIMIT, TooLargeError
from examples import gang_controller, placing_controller, runtime_scaler
from examples.job_controller import __main__ as job_controller
from testkit.cluster.connect_proxy import ConnectProxy
from testkit.cluster.kubeconfigs import kubeconfig
from testkit.cluster.tcp_proxy import running_proxy
from testkit.programs.ports import free_port

pytestmark = pytest.mark.costly
NAME = "api.example"
"""Only the test's proxy resolves this name."""
UNUSED = {"server": f"127.0.0.1:{free_port()}", "namespace": "data", "ca": "", "token_file": ""}
EXAMPLES = {
    "runtime_scaler": lambda: runtime_scaler.main(
        Namespace(runtime="py", min=1, max=1, spare=0, window=9, period=9, **UNUSED)
    ),
    "placing_controller": lambda: placing_controller.main(**UNUSED),
    "gang_controller": lambda: gang_controller.main("job"),
    "job_controller": lambda: job_controller._run(Namespace(**UNUSED | {"server": None, "ca": None}, verb="run")),
}


def ca_without_key_usage():
    """Return a CA like one that `openssl req -x509` makes."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=kubernetes")
    now = datetime.now(UTC)
    day = timedelta(days=1)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    key_pem = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return trustme.CA.from_pem(certificate.public_bytes(pem), key_pem)


@pytest.fixture
def reach(tmp_path, monkeypatch):
    """Return a function that runs an example until its first request arrives, and says whether a proxy carried it."""
    lenient = ssl.create_default_context

    def as_in_python_3_13(*args, **options):
        context = lenient(*args, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", as_in_python_3_13)
    monkeypatch.setattr(Configuration, "_default", None)
    for name in ("KUBERNETES_SERVICE_HOST", "https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)

    async def run(example, *, ca=trustme.CA, trusted=None, host="127.0.0.1", no_proxy=None):
        ca = ca()
        arrived = asyncio.get_running_loop().create_future()
        ended = asyncio.Event()

        async def hang(_request):
            arrived.set_result(None)
            await ended.wait()
            raise asyncio.CancelledError

        # As an API server may, this one also asks for the client's certificate.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.verify_mode = ssl.CERT_REQUIRED
        clients = trustme.CA()
        clients.configure_trust(tls)
        ca.issue_cert(NAME, "127.0.0.1").configure_cert(tls)
        server = test_utils.RawTestServer(hang)
        await server.start_server(ssl=tls)

        own = encoded(clients.issue_cert("user.example").private_key_and_cert_chain_pem)
        user = {"client-certificate-data": own, "client-key-data": own}
        authority = encoded((trusted or ca).cert_pem)
        entry = {"server": f"https://{host}:{server.port}", "certificate-authority-data": authority}
        monkeypatch.setattr(config.kube_config, "KUBE_CONFIG_DEFAULT_LOCATION", kubeconfig(tmp_path, entry, user=user))

        async with server, running_proxy(ConnectProxy(server.port)) as proxy:
            if no_proxy is not None:
                monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{proxy.port}")
                monkeypatch.setenv("NO_PROXY", no_proxy)
            running = asyncio.create_task(EXAMPLES[example]())
            await asyncio.wait([running, arrived], timeout=30, return_when=asyncio.FIRST_COMPLETED)
            running.cancel()
            await asyncio.wait([running])
            ended.set()
        if not running.cancelled():
            running.result()
        assert arrived.done()
        return bool(proxy.heads)

    return run


def encoded(blob):
    return base64.b64encode(blob.bytes()).decode()


@pytest.mark.parametrize("example", EXAMPLES)
@pytest.mark.parametrize(
    ("situation", "want_proxied"),
    [
        pytest.param({"ca": ca_without_key_usage}, False, id="a CA without key usage"),
        pytest.param({"ca": lambda: trustme.CA().create_child_ca()}, False, id="an intermediate CA"),
        pytest.param({"no_proxy": "127.0.0.0/8"}, False, id="a network in NO_PROXY"),
        pytest.param({"no_proxy": "10.0.0.0/8", "host": NAME}, True, id="a proxy"),
    ],
)
async def test_the_first_request_arrives(reach, example, situation, want_proxied):
    assert await reach(example, **situation) == want_proxied


async def test_a_certificate_of_another_ca_is_refused(reach):
    with pytest.raises(ClientConnectorCertificateError):
        await reach("gang_controller", trusted=trustme.CA())


@pytest.mark.parametrize("setting", ["ssl_ca_cert", "cert_file", "key_file"])
async def test_a_file_past_the_limit_is_refused_by_its_name(tmp_path, setting):
    pair = tmp_path / "pair.pem"
    trustme.CA().issue_cert("user.example").private_key_and_cert_chain_pem.write_to_path(pair)
    large = tmp_path / "large.pem"
    large.write_bytes(pair.read_bytes() + b"\n" * SETTINGS_LIMIT)
    settings = Configuration()
    settings.cert_file = settings.key_file = str(pair)
    setattr(settings, setting, str(large))
    with pytest.raises(TooLargeError, match=r"large\.pem"):
        async with berth.kube.api_client(settings):
            pass


@pytest.mark.parametrize("library", ["aiohttp", "kubernetes_asyncio.client"])
def test_a_missing_library_is_reported_with_its_extra(monkeypatch, library):
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(ModuleNotFoundError, match=r"berth\.kube needs the extra \[server\]"):
        runpy.run_path(berth.kube.__file__)
