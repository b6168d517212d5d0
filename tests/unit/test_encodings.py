"""Settings and tokens mean the same in each encoding that Windows tools write."""

import json
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from berth import tokens
from berth.cli.connection.settings import settings_from
from berth_server.config.resolve import resolve
from berth_server.kube.client.credentials import Source
from berth_server.web.exposition import _token_in
from testkit.cluster.kubeconfigs import kubeconfig
from testkit.property.scheduler_configs import scheduler_config


@pytest.fixture(params=["utf-8", "utf-16-le", "utf-16-be"])
def saved(request, tmp_path):
    """Return a function that saves text with a byte order mark and CRLF."""

    def save(name, text):
        (tmp_path / name).write_bytes(f"\ufeff{text}\n".replace("\n", "\r\n").encode(request.param))
        return str(tmp_path / name)

    return save


def test_the_files_of_the_server(saved):
    flags = {
        "config": saved("berth.yaml", "context: zürich\nkinds: {pod: {mode: read}}"),
        "scheduler_config": saved("scheduler.json", json.dumps(scheduler_config({"schedulerName": "packer"}))),
    }
    settings, config = resolve(flags, {})
    assert (settings.context, config.pods.scheduler_names) == ("zürich", ("packer",))
    assert _token_in(Path(saved("token", "abc"))) == b"abc"


def test_the_files_of_a_client(saved, monkeypatch):
    contexts = saved("config.yaml", "contexts:\n  zürich: {namespace: shop}")
    assert settings_from({"BERTH_CONFIG": contexts}, {}, "zürich").namespace == "shop"
    assert tokens._Token(Path(saved("token", "abc")), time.monotonic).fresh() == "abc"
    monkeypatch.setattr("grpc.ssl_channel_credentials", lambda *contents: SimpleNamespace(contents=contents))
    assert tokens.tls_credentials(saved("ca.crt", "PEM")).contents == (b"PEM\r\n", None, None)


async def test_a_kubeconfig_and_the_files_that_it_names(saved, tmp_path):
    authority = saved("ca.crt", trustme.CA().cert_pem.bytes().decode())
    cluster = {"server": "https://unused.invalid", "certificate-authority": authority}
    kubeconfig(tmp_path, cluster, me={"tokenFile": saved("token", "abc")})
    credentials = await Source(saved("config", (tmp_path / "config").read_text())).read()
    assert credentials.authorization == "Bearer abc"
    assert len(credentials.tls.context().get_ca_certs()) == 1
