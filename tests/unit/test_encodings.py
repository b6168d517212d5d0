"""Settings and tokens mean the same in each encoding that Windows tools write. Other encodings are refused."""

import json
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from berth import tokens
from berth.cli.connection.settings import settings_from
from berth.cli.failures import CliError
from berth.manifests.documents import read
from berth.manifests.limits import read_pem
from berth_server.config.faults import ConfigError
from berth_server.config.resolve import resolve
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.web.listener import token_in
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
    assert token_in(Path(saved("token", "abc")), "the token") == b"abc"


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


async def test_a_file_in_latin_1_is_refused_with_its_line(tmp_path):
    path = tmp_path / "file.yaml"
    path.write_bytes("# settings\ncontext: zürich\n".encode("latin-1"))
    want = "line 2 is not UTF-8 text; save the file as UTF-8"

    assert [str(fault) for fault in read(str(path), None)] == [f"{path}: {want}"]
    with pytest.raises(ConfigError, match=want):
        resolve({"config": str(path)}, {})
    with pytest.raises(ConfigError, match=want):
        resolve({"scheduler_config": str(path)}, {})
    with pytest.raises(CliError, match=want):
        settings_from({"BERTH_CONFIG": str(path)}, {}, "")
    with pytest.raises(CredentialsError, match=want):
        await Source(str(path)).read()
    with pytest.raises(OSError, match=want):
        tokens._Token(path, time.monotonic).fresh()


def test_a_comment_in_pem_may_have_any_encoding(tmp_path):
    (tmp_path / "ca.crt").write_bytes("Zürich\nPEM".encode("latin-1"))
    assert read_pem(tmp_path / "ca.crt").endswith(b"\nPEM")
