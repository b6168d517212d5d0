"""Berth has the real kubectl refresh an OIDC login."""

import asyncio
import os
from pathlib import Path

import pytest
import yaml

from berth_server.kube.client.credentials import CredentialsError, Source
from testkit.cluster.issuer import EXPIRED, VALID, issuing
from testkit.cluster.kubeconfigs import kubeconfig

pytestmark = pytest.mark.cluster


@pytest.fixture
async def issuer(tools, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(tools.kubectl).parent), prepend=os.pathsep)
    monkeypatch.setenv("HOME", str(tmp_path))
    async with issuing() as running:
        yield running


def login(folder, issuer, changes=None):
    cluster = {"server": issuer.url, "certificate-authority-data": issuer.config["idp-certificate-authority-data"]}
    user = {"auth-provider": {"name": "oidc", "config": issuer.config | (changes or {})}}
    return Source(kubeconfig(folder, cluster, jane=user))


def saved(source):
    config = yaml.safe_load(Path(source.kubeconfig).read_text())["users"][0]["user"]["auth-provider"]["config"]
    return config["id-token"], config["refresh-token"]


async def test_commands_at_the_same_time_spend_the_token_once(issuer, tmp_path):
    source = login(tmp_path, issuer)
    read = await asyncio.gather(*(source.read() for _ in range(4)))
    assert {credentials.authorization for credentials in read} == {f"Bearer {VALID}"}
    assert (saved(source), len(issuer.posts)) == ((VALID, "secret-1"), 1)


async def test_the_new_token_is_saved_after_a_cancellation(issuer, tmp_path):
    async def cancel():
        reading.cancel()

    source = login(tmp_path, issuer)
    issuer.scripted["/token"] = cancel
    reading = asyncio.create_task(source.read())
    with pytest.raises(asyncio.CancelledError):
        await reading
    assert saved(source) == (VALID, "secret-1")


async def test_an_untrusted_issuer_gets_no_token(issuer, tmp_path):
    source = login(tmp_path, issuer, {"idp-certificate-authority-data": ""})
    with pytest.raises(CredentialsError, match="kubectl could not refresh"):
        await source.read()
    assert (saved(source), issuer.posts) == ((EXPIRED, "secret-0"), [])
