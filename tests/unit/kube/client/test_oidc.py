"""Refreshing an OIDC login: whom the refresh token is sent to, and that its successor is never lost."""

import asyncio
import base64
import errno
import os
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme
import yaml
from aiohttp import web

from berth_server.kube.client import kubeconfig_writer
from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cluster.berth import until
from testkit.cluster.issuer import DISCOVERY, EXPIRED, VALID, issuing, jwt
from testkit.cluster.kubeconfigs import kubeconfig

CA_DATA = "idp-certificate-authority-data"
OTHER = jwt(2**33, sub="from kubectl")


@pytest.fixture
async def issuer():
    async with issuing() as running:
        yield running


class Login:
    """A kubeconfig file with an expired login at the issuer."""

    def __init__(self, folder, issuer):
        self.folder, self.issuer, self.path = folder, issuer, folder / "config"
        self.lock = folder / "config.lock"
        self.write({})

    def write(self, changes):
        user = {"auth-provider": {"name": "oidc", "config": self.issuer.config | changes}}
        kubeconfig(self.folder, {"server": self.issuer.url}, jane=user)

    @property
    def saved(self):
        config = yaml.safe_load(self.path.read_text())["users"][0]["user"]["auth-provider"]["config"]
        return config["id-token"], config["refresh-token"]

    @property
    def files(self):
        return sorted(path.name for path in self.folder.iterdir())

    async def token(self, source=None):
        credentials = await (source or Source(str(self.path), like_kubectl=True)).read()
        return credentials.authorization.removeprefix("Bearer ")

    async def refusal(self, want):
        with pytest.raises(CredentialsError, match=want) as raised:
            await self.token()
        assert f"{self.path}: oidc of user 'jane': " in str(raised.value)
        assert "secret" not in str(raised.value).replace(str(self.folder), "")


@pytest.fixture
def login(tmp_path, issuer):
    return Login(tmp_path, issuer)


@pytest.fixture
def read_only(monkeypatch):
    """Make every file read-only. A mode would not stop root."""
    monkeypatch.setattr(os, "access", lambda *_: False)


def answering(response):
    async def handler():
        return response()

    return handler


# --- the issuer -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({}, id="no client secret"),
        pytest.param({"id-token": None}, id="no ID token yet"),
        pytest.param({"id-token": jwt(-1e30)}, id="an expiry before any calendar"),
        pytest.param({CA_DATA: None, "idp-certificate-authority": "ca.crt"}, id="a CA in the working directory"),
    ],
)
async def test_a_refresh_is_saved(login, issuer, changes, tmp_path_factory, monkeypatch):
    """The second command needs no refresh, and no lock or temporary file is left."""
    monkeypatch.chdir(tmp_path_factory.mktemp("elsewhere"))
    issuer.ca.cert_pem.write_to_path("ca.crt")
    login.write(changes)
    assert [await login.token(), await login.token()] == [VALID, VALID]
    assert (login.saved, len(issuer.posts), login.files) == ((VALID, "secret-1"), 1, ["config"])


@pytest.mark.parametrize(("expiry", "want_reload_at"), [(2**33, 2**33 - 10), (1e30, 2**35 - 10), (None, None)])
async def test_a_valid_token_is_used_until_it_expires(login, issuer, expiry, want_reload_at):
    login.write({"id-token": jwt(expiry)})
    reload_at = (await Source(str(login.path)).read()).reload_at
    assert (reload_at, issuer.posts) == (want_reload_at and datetime.fromtimestamp(want_reload_at, UTC), [])


async def test_a_refresh_token_that_is_not_rotated_stays(login, issuer):
    issuer.rotates = False
    assert (await login.token(), login.saved) == (VALID, (VALID, "secret-0"))


@pytest.mark.parametrize(
    ("changes", "want"),
    [
        pytest.param({CA_DATA: None}, "not trusted by this system", id="no CA"),
        pytest.param(
            {CA_DATA: base64.b64encode(trustme.CA().cert_pem.bytes()).decode()},
            "not trusted by idp-certificate-authority",
            id="another CA",
        ),
        pytest.param({CA_DATA: "Z2FyYmFnZQ=="}, "idp-certificate-authority: .* not a PEM", id="no PEM"),
        pytest.param({CA_DATA: None, "idp-certificate-authority": "/dev/zero"}, "limit of 16 MiB", id="endless CA"),
        pytest.param({"refresh-token": None}, "no refresh-token: log in again", id="no refresh token"),
        pytest.param({"client-id": None}, "set client-id", id="no client"),
        pytest.param({"idp-issuer-url": "secret"}, "idp-issuer-url is not a URL", id="no URL"),
        pytest.param({"id-token": "secret"}, "not a JWT", id="no JWT"),
        pytest.param({"id-token": jwt("secret")}, "not a JWT", id="no expiry"),
    ],
)
async def test_bad_settings_send_nothing(login, issuer, changes, want):
    login.write(changes)
    await login.refusal(want)
    assert issuer.posts == []


async def test_the_name_of_the_issuer_is_verified(login, issuer):
    login.write({"idp-issuer-url": issuer.url.replace("127.0.0.1", "localhost")})
    await login.refusal("not valid for 'localhost'")


async def test_a_token_endpoint_without_tls_is_refused(login, issuer):
    endpoint = issuer.url.replace("https", "http")
    issuer.scripted[DISCOVERY] = answering(lambda: web.json_response({"token_endpoint": endpoint}))
    await login.refusal("which has no TLS")


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("path", "response", "want"),
    [
        pytest.param(DISCOVERY, {"status": 404, "text": "secret"}, "404 without a token_endpoint", id="no discovery"),
        pytest.param(DISCOVERY, {"body": bytes(2**24 + 1)}, "more than the limit of 16 MiB", id="too large"),
        pytest.param("/token", {"status": 503, "text": "secret"}, "answers 503 .*: try again later", id="down"),
        pytest.param("/token", {"text": '{"error": "secret"}'}, "answers 200 .*: log in again", id="unknown error"),
        pytest.param("/token", {"text": "secret"}, "no id_token", id="no JSON"),
        pytest.param("/token", {"status": 307, "headers": {"Location": "/other"}}, "answers 307", id="redirect"),
    ],
)
async def test_a_bad_response_changes_nothing(login, issuer, path, response, want):
    issuer.scripted[path] = answering(lambda: web.Response(**response))
    await login.refusal(want)
    assert (login.saved, login.files) == ((EXPIRED, "secret-0"), ["config"])


async def test_a_revoked_token(login, issuer):
    issuer.refresh_token = "another"  # noqa: S105
    await login.refusal("answers 400 invalid_grant to the refresh-token: log in again")


async def test_the_successor_is_saved_without_an_id_token(login, issuer):
    issuer.id_token = None
    await login.refusal("no id_token: log in again with the scope openid")
    assert login.saved == (EXPIRED, "secret-1")


async def test_the_successor_is_saved_after_a_cancellation(login, issuer):
    reading = asyncio.create_task(login.token())
    issuer.scripted["/token"] = answering(lambda: reading.cancel() and None)
    with pytest.raises(asyncio.CancelledError):
        await reading
    assert login.saved == (VALID, "secret-1")


# --- the file ---------------------------------------------------------------------------------------------------------


async def test_the_file_that_defines_the_user_is_written(login, tmp_path, monkeypatch):
    first, last = tmp_path / "first", tmp_path / "last"
    first.write_text("current-context: jane")
    last.write_text(before := login.path.read_text())
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, (first, login.path, last))))
    await login.token(Source())
    assert (first.read_text(), login.saved, last.read_text()) == ("current-context: jane", (VALID, "secret-1"), before)


async def test_the_file_is_replaced_behind_its_link(login, tmp_path):
    """A reader that has opened the file still gets the old content whole. The mode and the symbolic link stay."""
    link, before = tmp_path / "link", login.path.read_text()
    link.symlink_to("config")
    login.path.chmod(0o640)
    with login.path.open() as reader:
        await login.token(Source(str(link)))
        assert reader.read() == before
    assert (link.is_symlink(), login.path.stat().st_mode & 0o777, login.saved) == (True, 0o640, (VALID, "secret-1"))


async def test_a_hard_link_stays(login, tmp_path):
    (tmp_path / "link").hardlink_to(login.path)
    await login.token(Source(str(tmp_path / "link")))
    assert login.saved == (VALID, "secret-1")


@pytest.mark.parametrize(
    ("code", "want_saved", "want_warnings"),
    [
        pytest.param(errno.EBUSY, (VALID, "secret-1"), 0, id="a mount point is overwritten"),
        pytest.param(errno.ENOSPC, (EXPIRED, "secret-0"), 1, id="a full disk keeps the old file"),
    ],
)
async def test_a_file_that_cannot_be_replaced(login, monkeypatch, caplog, code, want_saved, want_warnings):
    def fail(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(Path, "replace", fail)
    assert await login.token() == VALID
    assert (login.saved, len(caplog.messages), login.files) == (want_saved, want_warnings, ["config"])


@pytest.mark.usefixtures("read_only")
async def test_a_command_does_not_spend_a_token_that_it_cannot_save(login, issuer):
    await login.refusal("config is read-only: make it writable")
    assert issuer.posts == []


@pytest.mark.usefixtures("read_only")
async def test_the_server_keeps_unsaved_tokens_until_a_new_login(login, issuer, caplog):
    source, issuer.id_token = Source(str(login.path)), EXPIRED
    for _ in range(3):
        await login.token(source)
    assert [form["refresh_token"] for _, form in issuer.posts] == ["secret-0", "secret-1", "secret-2"]
    assert "config is read-only; the new refresh-token of user 'jane' is lost when" in caplog.text
    assert "secret" not in caplog.text
    login.write({"id-token": OTHER, "refresh-token": "new"})
    assert await login.token(source) == OTHER


# --- other processes --------------------------------------------------------------------------------------------------


async def test_commands_at_the_same_time_refresh_once(login, issuer):
    assert await asyncio.gather(*(login.token() for _ in range(4))) == [VALID] * 4
    assert len(issuer.posts) == 1


async def test_a_lock_that_was_left_is_named(login, issuer, monkeypatch):
    monkeypatch.setattr(kubeconfig_writer, "_LOCK_SECONDS", 0.1)
    login.lock.touch()
    await login.refusal(f"if no kubectl is running, remove {login.lock}")
    assert (issuer.posts, login.files) == ([], ["config", "config.lock"])


async def test_saving_waits_for_kubectl_and_keeps_its_change(login, issuer, monkeypatch):
    monkeypatch.setattr(kubeconfig_writer, "_LOCK_SECONDS", 600)
    issuer.scripted["/token"] = answering(lambda: login.lock.touch(exist_ok=False))
    reading = asyncio.create_task(login.token())
    await until(login.lock.exists, "kubectl has the lock")
    await asyncio.wait([reading], timeout=0.2)
    assert login.saved == (EXPIRED, "secret-0")
    login.write({"extra-scopes": "groups"})
    login.lock.unlink()
    assert (await reading, login.saved) == (VALID, (VALID, "secret-1"))
    assert "extra-scopes: groups" in login.path.read_text()


@pytest.mark.parametrize(
    ("accepted", "saved_by_kubectl", "want_token", "want_saved"),
    [
        pytest.param("secret-5", OTHER, OTHER, (OTHER, "secret-5"), id="its ID token is used"),
        pytest.param("secret-5", EXPIRED, VALID, (VALID, "secret-6"), id="its refresh token is used"),
        pytest.param("secret-0", OTHER, VALID, (OTHER, "secret-5"), id="its tokens are not overwritten"),
    ],
)
async def test_kubectl_refreshes_meanwhile(login, issuer, accepted, saved_by_kubectl, want_token, want_saved):
    def kubectl():
        del issuer.scripted[DISCOVERY]
        issuer.refresh_token = accepted
        login.write({"id-token": saved_by_kubectl, "refresh-token": "secret-5"})

    issuer.scripted[DISCOVERY] = answering(kubectl)
    assert (await login.token(), login.saved) == (want_token, want_saved)
