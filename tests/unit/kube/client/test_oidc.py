"""When Berth has kubectl refresh an OIDC login. tests/cluster/test_oidc.py has the real kubectl and an issuer."""

import asyncio
import os
from datetime import UTC, datetime

import pytest

from berth_server.kube.client import oidc
from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cluster.issuer import EXPIRED, VALID, fake_kubectl, jwt
from testkit.cluster.kubeconfigs import kubeconfig


def login(folder, token=EXPIRED):
    user = {"auth-provider": {"name": "oidc", "config": {"id-token": token, "refresh-token": "secret"}}}
    return Source(kubeconfig(folder, {"server": "https://unused.invalid"}, jane=user))


@pytest.fixture
def calls(tmp_path, monkeypatch):
    """The calls of a kubectl that saves a new token, and then fails as if the API server were down."""
    return fake_kubectl(tmp_path / "bin", monkeypatch)


@pytest.mark.parametrize(("expiry", "want_reload_at"), [(2**33, 2**33 - 10), (1e30, 2**35 - 10), (None, None)])
async def test_a_valid_token_is_used_until_it_expires(tmp_path, calls, expiry, want_reload_at):
    reload_at = (await login(tmp_path, jwt(expiry)).read()).reload_at
    assert (reload_at, calls.read_text()) == (want_reload_at and datetime.fromtimestamp(want_reload_at, UTC), "")


async def test_commands_at_the_same_time_refresh_once(tmp_path, calls):
    source = login(tmp_path)
    read = await asyncio.gather(*(source.read() for _ in range(4)))
    assert [credentials.authorization for credentials in read] == [f"Bearer {VALID}"] * 4
    assert [call.split()[0] for call in calls.read_text().splitlines()] == ["--context=jane"]


async def test_kubectl_gets_all_files(tmp_path, calls, monkeypatch):
    (tmp_path / "first").write_text("current-context: jane")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'first'}{os.pathsep}{login(tmp_path).kubeconfig}")
    assert (await Source().read()).authorization == f"Bearer {VALID}"
    assert calls.read_text()


@pytest.mark.parametrize(
    ("token", "want"),
    [
        pytest.param("secret", "not a JWT", id="no JWT"),
        pytest.param(jwt("secret"), "not a JWT", id="no expiry"),
        pytest.param(None, "kubectl could not refresh .* log in again", id="no token, also afterwards"),
        pytest.param(jwt(-1e30), "kubectl could not refresh", id="an expiry before any calendar"),
    ],
)
@pytest.mark.usefixtures("calls")
async def test_a_bad_token_is_not_printed(tmp_path, token, want):
    with pytest.raises(CredentialsError, match=want) as raised:
        await login(tmp_path, token).read()
    assert "secret" not in str(raised.value)


async def test_a_token_that_cannot_be_saved_is_not_spent(tmp_path, calls, monkeypatch):
    monkeypatch.setattr(os, "access", lambda *_: False)  # a mode would not stop root
    with pytest.raises(CredentialsError, match="config is read-only: make it writable"):
        await login(tmp_path).read()
    assert calls.read_text() == ""


async def test_a_missing_kubectl_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(CredentialsError, match="install kubectl"):
        await login(tmp_path).read()


async def test_a_kubectl_that_hangs_is_ended(tmp_path, monkeypatch):
    fake_kubectl(tmp_path / "bin", monkeypatch, then="exec sleep 600")
    monkeypatch.setattr(oidc, "_REFRESH_SECONDS", 0.1)
    with pytest.raises(CredentialsError, match="kubectl could not refresh"):
        await login(tmp_path, None).read()
