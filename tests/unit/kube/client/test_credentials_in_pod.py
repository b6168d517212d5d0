"""Which cluster and namespace are used inside a Pod. Nothing here opens a connection."""

import pytest
import yaml

from berth_server.kube.client import credentials
from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cli import berth

POD, FILE = "https://127.0.0.1:1", "https://127.0.0.1:2"


def config(current="c", **context):
    clusters = [{"name": "c", "cluster": {"server": FILE}}]
    contexts = [{"name": "c", "context": {"cluster": "c", **context}}]
    return yaml.safe_dump({"current-context": current, "clusters": clusters, "contexts": contexts})


@pytest.fixture(autouse=True)
def inside_pod(tmp_path, monkeypatch):
    for name, text in {"token": "of-pod\n", "ca.crt": "", "namespace": "of-pod\n"}.items():
        (tmp_path / name).write_text(text)
    (tmp_path / ".kube").mkdir()
    monkeypatch.setattr(credentials, "ACCOUNT_FOLDER", tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "1")
    for name in ("KUBECONFIG", "POD_NAMESPACE"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize(
    ("text", "variables", "want"),
    [
        pytest.param(None, {}, (POD, "of-pod"), id="no file"),
        pytest.param("", {}, (POD, "of-pod"), id="an empty file"),
        pytest.param(config(current=""), {}, (POD, "of-pod"), id="no current context"),
        pytest.param(config(cluster="", namespace="own"), {}, (POD, "own"), id="a context with only a namespace"),
        pytest.param(config(namespace="default"), {}, (FILE, "default"), id="the file wins"),
        pytest.param(config(), {}, (FILE, "of-pod"), id="the file has no namespace"),
        pytest.param(config(), {"KUBECONFIG": "/nowhere"}, (POD, "of-pod"), id="KUBECONFIG is missing"),
        pytest.param(config(), {"KUBECONFIG": "/dev/null"}, (POD, "of-pod"), id="KUBECONFIG is empty"),
        pytest.param(None, {"POD_NAMESPACE": "set"}, (POD, "set"), id="POD_NAMESPACE"),
        pytest.param(config(), {"POD_NAMESPACE": "set", "KUBERNETES_SERVICE_PORT": ""}, (FILE, ""), id="no Pod"),
        pytest.param(None, {"KUBERNETES_SERVICE_HOST": "::1"}, ("https://[::1]:1", "of-pod"), id="IPv6"),
    ],
)
async def test_the_order_of_kubectl(tmp_path, monkeypatch, text, variables, want):
    if text is not None:
        (tmp_path / ".kube/config").write_text(text)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    source = Source(like_kubectl=True)
    assert ((await source.read()).server, source.context_namespace()) == want


@pytest.mark.parametrize(
    ("text", "arguments", "want"),
    [
        pytest.param("a: [", {}, "cannot read", id="no YAML"),
        pytest.param(config(current="gone"), {}, "no context 'gone'", id="the current context is gone"),
        pytest.param("", {"context": "x"}, "no context 'x'", id="--context"),
        pytest.param("", {"kubeconfig": "/nowhere"}, "no kubeconfig file", id="--kubeconfig"),
    ],
)
async def test_a_mistake_does_not_lead_to_the_pod(tmp_path, text, arguments, want):
    (tmp_path / ".kube/config").write_text(text)
    source = Source(like_kubectl=True, **arguments)
    with pytest.raises(CredentialsError, match=want):
        await source.read()
    with pytest.raises(CredentialsError, match=want):
        source.context_namespace()


async def test_the_server_prefers_its_pod(tmp_path):
    (tmp_path / ".kube/config").write_text(config())
    read = await Source().read()
    assert (read.server, read.authorization, Source().namespace) == (POD, "Bearer of-pod", "of-pod")


async def test_a_pod_without_a_token(tmp_path):
    (tmp_path / "token").unlink()
    with pytest.raises(CredentialsError, match="set automountServiceAccountToken"):
        await Source().read()


def test_the_command_line_follows_kubectl(tmp_path):
    """The file's user cannot be loaded, so the error shows which source was chosen."""
    path = tmp_path / ".kube/config"
    path.write_text(config(user="u") + "users: [{name: u, user: {tokenFile: gone}}]")
    result = berth("why", "-A", "--cluster", "kubernetes", HOME=str(tmp_path), KUBERNETES_SERVICE_HOST="127.0.0.1")
    assert result.stderr.startswith(f"error: cannot load cluster credentials from {path}: tokenFile")
