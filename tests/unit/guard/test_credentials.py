"""Which certificates and tokens the guard keeps. tests/cluster/test_guard_credentials.py installs them."""

import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from berth_server.guard.credentials import are_usable, generate

NOW = datetime.now(UTC)
HOSTS = {"guard-0.berth.svc", "guard-1.berth.svc"}
OWN = generate(HOSTS, NOW)
OTHER = generate(HOSTS, NOW)


@pytest.mark.parametrize(("days", "want"), [(0, True), (3600, True), (3630, False), (4000, False)])
def test_a_certificate_is_replaced_a_month_before_its_end(days, want):
    assert are_usable(OWN, NOW + timedelta(days=days)) == want


@pytest.mark.parametrize("key", OWN)
@pytest.mark.parametrize("value", [None, b"", b"a/b", b"\xff" * 40], ids=["missing", "empty", "short", "not text"])
def test_a_damaged_secret_is_not_used(key, value):
    data = {name: each for name, each in (OWN | {key: value}).items() if each is not None}
    assert not are_usable(data, NOW)


@pytest.mark.parametrize("key", ["ca.crt", "tls.crt", "tls.key"])
def test_the_parts_must_belong_together(key):
    assert not are_usable(OWN | {key: OTHER[key]}, NOW)


def test_each_token_is_new():
    assert OWN["token"] != OTHER["token"]


@pytest.mark.programs
@pytest.mark.parametrize("host", sorted(HOSTS))
def test_openssl_verifies_the_certificate(tmp_path, host):
    for file, data in OWN.items():
        (tmp_path / file).write_bytes(data)
    command = ["openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-verify_hostname", host]
    command += ["-CAfile", "ca.crt", "tls.crt"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)  # noqa: S603
    assert done.stdout == "tls.crt: OK\n", done.stderr
