"""Loading of cluster credentials, and the errors when that fails."""

import asyncio
import base64
import json
import os
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import Any, Self

import pytest
import yaml

from berth_server.kube.client import credentials
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cluster.berth import until


@pytest.mark.parametrize(
    ("variable", "source", "want_named"),
    [
        pytest.param("", Source(kubeconfig="/nowhere/config"), "/nowhere/config", id="flag"),
        pytest.param("/nowhere/a:/nowhere/b", Source(), "/nowhere/a:/nowhere/b", id="variable"),
    ],
)
def test_a_file_that_is_not_there_is_named(
    monkeypatch: pytest.MonkeyPatch, variable: str, source: Source, want_named: str
) -> None:
    """The error names the file and suggests --kubeconfig."""
    monkeypatch.setenv("KUBECONFIG", variable)
    with pytest.raises(
        CredentialsError, match=f"^there is no kubeconfig file {want_named}: name one with --kubeconfig"
    ):
        source.check_files()


def test_one_of_several_files_is_enough(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """KUBECONFIG may name files that are not there, as kubectl allows."""
    there = tmp_path / "config"
    there.touch()
    monkeypatch.setenv("KUBECONFIG", f"/nowhere/a:{there}")
    Source().check_files()


def kubeconfig(folder: Path, cluster: dict[str, str], user: dict[str, Any]) -> str:
    """Write a kubeconfig with one context."""
    content = {
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": "https://api.example:6443", **cluster}}],
        "users": [{"name": "c", "user": user}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    }
    path = folder / "config"
    path.write_text(yaml.safe_dump(content))
    return str(path)


def plugin(*, output: str = "", code: int = 0) -> dict[str, Any]:
    """Return a kubeconfig user whose exec plugin prints `output` and exits with `code`."""
    version = "client.authentication.k8s.io/v1"
    script = f"echo '{output}'; echo 'log in first' >&2; exit {code}"
    return {"exec": {"apiVersion": version, "command": "sh", "args": ["-c", script], "interactiveMode": "Never"}}


def provider(name, config):
    return {"auth-provider": {"name": name, "config": config}}


def credential(**status: str) -> str:
    """Return an ExecCredential as JSON."""
    return json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status})


def expiring(timestamp):
    return plugin(output=credential(**TOKEN, expirationTimestamp=timestamp))


TOKEN = {"token": "t"}
PROXY = "http://u:secret@p:3128"
NEITHER = "exec: sh gave neither a token nor a client certificate with its key"


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("cluster", "user", "want"),
    [
        pytest.param({"certificate-authority": "a"}, {}, "certificate-authority: cannot read", id="no authority"),
        pytest.param({"certificate-authority-data": "abc"}, {}, "padding", id="no base64"),
        pytest.param(
            {"certificate-authority-data": "Z2FyYmFnZQ=="}, {}, "authority is not a PEM certificate", id="no PEM"
        ),
        pytest.param({}, {"client-certificate": "a"}, "client-certificate: cannot read", id="no certificate"),
        pytest.param({}, {"client-certificate-data": "Z2FyYmFnZQ=="}, "certificate and its key", id="no PEM of a user"),
        pytest.param({}, {"tokenFile": "a"}, "No such file", id="no token"),
        pytest.param({"proxy-url": PROXY.replace("http", "socks5")}, {}, "socks5://p is not", id="SOCKS"),
        pytest.param({"server": "127.0.0.1/a"}, TOKEN, "cluster 'c': set server to a URL", id="a path, no scheme"),
        pytest.param({"server": "ftp://127.0.0.1"}, TOKEN, "set server to a URL", id="another scheme"),
        pytest.param({"server": "https://u:secret"}, TOKEN, "set server to a URL", id="no port"),
        pytest.param({"server": ""}, TOKEN, "set server to a URL", id="no server"),
        pytest.param({}, {"token": "secret\nsecret"}, "the token contains a line break", id="two lines"),
        pytest.param({}, {"client-key": "secret" * 50}, "cannot read the file that it names", id="a key as a path"),
        pytest.param({}, {"tokenFile": "/dev/zero"}, "tokenFile: .* limit of 16 MiB", id="endless token"),
        pytest.param({"certificate-authority": "/dev/zero"}, {}, "limit of 16 MiB", id="endless authority"),
        pytest.param({}, {"exec": {"apiVersion": "v1", "command": "yes"}}, "limit of 16 MiB", id="endless plugin"),
        pytest.param({}, provider("azure", {"access-token": "secret"}), "'azure' is not supported", id="azure"),
        pytest.param({}, provider("gcp", {"cmd-path": "echo"}), "'gcp' .* with an exec plugin", id="gcp"),
        pytest.param({}, {"as-uid": "1"}, "user 'c': as-uid, .* need a user name: set as", id="no user to impersonate"),
        pytest.param({}, {"token": ["secret"]}, r"got `array` - at `\$.users\[0\].user.token`", id="wrong type"),
        pytest.param({}, {"exec": {"command": "sh"}}, "set exec.command and exec.apiVersion", id="incomplete exec"),
        pytest.param(
            {}, {"exec": {"apiVersion": "v1", "command": "/none", "installHint": "Get\nit"}}, "Get it", id="installHint"
        ),
        pytest.param({}, plugin(output=credential(token=1)), "printed an invalid status", id="a token that is no text"),
        pytest.param({}, plugin(code=1), "exec: sh ended with 1: see its standard error", id="a plugin that fails"),
        pytest.param({}, plugin(output="?"), "exec: sh did not print JSON", id="a plugin that prints something else"),
        pytest.param({}, plugin(output="[]"), "did not print a credential of client", id="a plugin that prints a list"),
        pytest.param({}, plugin(output="{}"), "did not print a credential of client", id="a plugin without a version"),
        pytest.param({}, {"exec": {"apiVersion": "v1", "command": "/none"}}, "No such file", id="no plugin"),
        pytest.param({}, plugin(output=credential()), NEITHER, id="a plugin that gives nothing"),
        pytest.param({}, plugin(output=credential(clientKeyData="k")), NEITHER, id="a plugin that gives half"),
    ],
)
async def test_no_credentials(tmp_path: Path, cluster: dict[str, str], user: dict[str, Any], want: str) -> None:
    """Connecting fails with an error that names the kubeconfig and contains no secrets."""
    path = kubeconfig(tmp_path, cluster, user)
    with pytest.raises(CredentialsError, match=want) as raised:
        await Connection(Source(path), "berth-tests").__aenter__()
    assert path in str(raised.value)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    ("cluster", "user", "want_seconds"),
    [
        pytest.param({}, {"token": "t"}, None, id="token"),
        pytest.param({}, {"tokenFile": "token"}, 60, id="token in a file"),
        pytest.param({}, {"client-certificate": "token", "client-key": "token"}, 60, id="certificate in files"),
        pytest.param({"certificate-authority": "token"}, {"token": "t"}, 60, id="authority in a file"),
        pytest.param({}, plugin(output=credential(**TOKEN)), None, id="plugin"),
        pytest.param({"certificate-authority": "token"}, plugin(output=credential(**TOKEN)), None, id="plugin, files"),
        pytest.param(
            {},
            plugin(output=credential(**TOKEN, expirationTimestamp="2026-01-01T00:00:00Z")),
            -60,
            id="token expires",
        ),
        pytest.param({}, expiring("0001-01-01T00:00:00Z"), None, id="Go's zero time never expires"),
        pytest.param({}, expiring("0001-01-01T01:00:00+01:00"), None, id="the same in another zone"),
        pytest.param({}, expiring("0001-01-01T00:00:01Z"), -60, id="a second later has expired"),
        pytest.param({}, expiring("0001-01-01T00:00:00-01:00"), -60, id="an hour later has expired"),
        pytest.param(
            {},
            plugin(
                output=credential(
                    clientCertificateData="c", clientKeyData="k", expirationTimestamp="2026-01-01T01:00:00+01:00"
                )
            ),
            -60,
            id="certificate expires",
        ),
    ],
)
async def test_how_long_credentials_are_good(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    cluster: dict[str, str],
    user: dict[str, Any],
    want_seconds: int | None,
) -> None:
    """Files are reread after a minute, and an exec plugin is rerun a minute before its credential expires."""

    class Clock(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> Self:
            return cls(2026, 1, 1, tzinfo=tz)

    monkeypatch.setattr(credentials, "datetime", Clock)
    (tmp_path / "token").write_text("from a file\n")
    reload_at = (await Source(kubeconfig(tmp_path, cluster, user)).read()).reload_at
    assert (None if reload_at is None else (reload_at - Clock.now(UTC)).total_seconds()) == want_seconds


async def test_what_is_secret(tmp_path: Path) -> None:
    """The repr of the credentials omits tokens, keys and proxy passwords."""
    (tmp_path / "certificate").write_text("public")
    (tmp_path / "key").write_text("secret")
    user = {"token": "secret", "client-certificate": "certificate", "client-key": "key"}
    read = await Source(kubeconfig(tmp_path, {"proxy-url": PROXY}, user)).read()
    assert (read.authorization, read.proxy, read.tls.key) == ("Bearer secret", PROXY, b"secret")
    assert "secret" not in repr(read)


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", "current-context is not set: add a context", id="empty"),
        pytest.param("contexts: [{name: a}, {name: b}]", "pass --context with one of 'a', 'b'", id="none is current"),
        pytest.param("{current-context: b, contexts: [{name: a}]}", "there is no context 'b'", id="no such context"),
        pytest.param(
            "{current-context: a, contexts: [{name: a, context: {cluster: c}}]}",
            "context 'a' refers to cluster 'c': add it",
            id="no such cluster",
        ),
        pytest.param("users: [{user: {token: secret: x}}]", "cannot read .* line 1: broken YAML", id="not YAML"),
        pytest.param("users: [{user: {password: *secret}}]", "line 1: .* in quotes", id="read as an alias"),
        pytest.param("users: [{user: {password: !!int secret}}]", "line 1: .* in quotes", id="read as a tag"),
        pytest.param("a: &a [*a]", "line 1: this is not plain YAML", id="endless aliases"),
    ],
)
async def test_a_file_without_a_usable_context(tmp_path, text, want):
    """The error is one line, and does not quote the file."""
    path = tmp_path / "config"
    path.write_text(text)
    with pytest.raises(CredentialsError, match=want) as raised:
        await Source(str(path)).read()
    assert "secret" not in str(raised.value)
    assert "\n" not in str(raised.value)


ID_TOKEN = f"a.{base64.b64encode(json.dumps({'exp': 2**33}).encode()).decode()}.c"


@pytest.mark.parametrize(
    ("user", "want"),
    [
        pytest.param({}, None, id="anonymous"),
        pytest.param({"username": "a", "password": "b"}, "Basic YTpi", id="password"),
        pytest.param(provider("oidc", {"id-token": ID_TOKEN}), f"Bearer {ID_TOKEN}", id="oidc"),
        pytest.param(provider("oidc", {"id-token": ID_TOKEN}) | TOKEN, "Bearer t", id="a token wins over oidc"),
        pytest.param(provider("azure", {}) | TOKEN, "Bearer t", id="a token beside azure"),
    ],
)
async def test_older_authentication_methods(tmp_path, user, want):
    assert (await Source(kubeconfig(tmp_path, {}, user)).read()).authorization == want


@pytest.mark.parametrize(
    ("cluster", "user", "want"),
    [
        pytest.param({"server": "127.0.0.1:8001"}, TOKEN, ("http://127.0.0.1:8001", None), id="no scheme"),
        pytest.param({"server": "localhost/"}, plugin(code=1), ("http://localhost", None), id="no scheme, no plugin"),
        pytest.param({"server": "[::1]:1", "insecure-skip-tls-verify": True}, TOKEN, ("http://[::1]:1", None), id="v6"),
        pytest.param({"server": "http://localhost/a/"}, TOKEN, ("http://localhost/a", "Bearer t"), id="http"),
        pytest.param({"server": "https://a:b@localhost"}, {}, ("https://localhost", "Basic YTpi"), id="password"),
    ],
)
async def test_forms_of_the_server(tmp_path, cluster, user, want):
    """A server without a scheme is plain HTTP and gets no credentials. The URL that errors print has no password."""
    read = await Source(kubeconfig(tmp_path, cluster, user)).read()
    assert (read.server, read.authorization) == want


async def test_a_prompt_shows_while_the_plugin_waits(tmp_path, capfd):
    """The plugin ends only after its prompt was seen, and neither stdin nor stderr is a terminal."""
    answer = tmp_path / "answer"
    user = plugin()
    user["exec"]["args"][1] = f"printf 'code 1234' >&2; until [ -e {answer} ]; do sleep 0.01; done; cat {answer}"
    reading = asyncio.create_task(Source(kubeconfig(tmp_path, {}, user)).read())
    await until(lambda: "code 1234" in capfd.readouterr().err, "the prompt shows")
    (tmp_path / "draft").write_text(credential(**TOKEN))
    (tmp_path / "draft").rename(answer)
    assert (await reading).authorization == "Bearer t"


async def test_a_kubeconfig_that_is_no_regular_file(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    for path, want in (("/dev/zero", "limit of 16 MiB"), (tmp_path / "pipe", "it is a pipe")):
        with pytest.raises(CredentialsError, match=want):
            await Source(str(path)).read()


@pytest.mark.parametrize("name", ["2026-01-01", "12:30", "2026-01-01T10:00:00Z", "="])
async def test_unquoted_values_mean_what_they_mean_to_kubectl(tmp_path, name):
    path = tmp_path / "config"
    path.write_text(f"""
        current-context: {name}
        contexts:
        - name: {name}
          context: {{cluster: c, namespace: shop}}
        clusters: [{{name: c, cluster: {{server: "https://unused.invalid", insecure-skip-tls-verify: yes}}}}]
    """)
    assert Source(str(path)).context_namespace() == "shop"
