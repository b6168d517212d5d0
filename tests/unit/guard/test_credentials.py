"""Which certificates and tokens the guard keeps. tests/cluster/test_guard_credentials.py installs them."""

import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from berth_server.guard.credentials import are_usable, generate

NOW = datetime.now(UTC)
HOSTS = {"guard-0.berth.svc", "guard-1.berth.svc"}
OWN = generate(HOSTS, NOW)
OTHER = generate(HOSTS, NOW)


@pytest.mark.parametrize(("days", "want"), [(0, True), (3600, True), (3630, False), (4000, False)])
def test_a_certificate_is_replaced_a_month_before_its_end(days, want):
    assert are_usable(OWN, HOSTS, NOW + timedelta(days=days)) == want


@pytest.mark.parametrize("key", OWN)
@pytest.mark.parametrize("value", [None, b"", b"a/b", b"\xff" * 40], ids=["missing", "empty", "short", "not text"])
def test_a_damaged_secret_is_not_used(key, value):
    data = {name: each for name, each in (OWN | {key: value}).items() if each is not None}
    assert not are_usable(data, HOSTS, NOW)


@pytest.mark.parametrize("key", ["ca.crt", "tls.crt", "tls.key"])
def test_the_parts_must_belong_together(key):
    assert not are_usable(OWN | {key: OTHER[key]}, HOSTS, NOW)


def certificate(subject, *extensions, days=(-1, 365)):
    """Return a certificate that the authority has signed. All have the key of OWN."""
    key = serialization.load_pem_private_key(OWN["tls.key"], password=None)
    names = map(x509.Name.from_rfc4514_string, ("CN=authority", f"CN={subject}"))
    builder = x509.CertificateBuilder(*names, key.public_key(), 1, *(NOW + timedelta(days=each) for each in days))
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def named(*hosts):
    return x509.SubjectAlternativeName(map(x509.DNSName, hosts))


NAMES = named(*HOSTS)
MAY_SIGN = x509.BasicConstraints(ca=True, path_length=None)
FOR_CLIENTS = x509.ExtendedKeyUsage([x509.OID_CLIENT_AUTH])
FOR_BOTH = x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH, x509.OID_CLIENT_AUTH])
SIGNED = OWN | {"ca.crt": certificate("authority", MAY_SIGN, FOR_BOTH), "tls.crt": certificate("guard", NAMES)}


@pytest.mark.parametrize(
    ("key", "value", "want"),
    [
        pytest.param("tls.crt", certificate("guard", NAMES, FOR_BOTH), True, id="as Helm makes it"),
        pytest.param("tls.crt", certificate("guard", named(*HOSTS, "more")), True, id="a further name"),
        pytest.param("tls.crt", certificate("guard", named(min(HOSTS))), False, id="the name of one replica"),
        pytest.param("tls.crt", certificate("guard", named("guard-0.other.svc")), False, id="another namespace"),
        pytest.param("tls.crt", certificate("guard"), False, id="no names"),
        pytest.param("tls.crt", certificate("guard", NAMES, days=(29, 365)), False, id="not valid yet"),
        pytest.param("tls.crt", certificate("guard", NAMES, FOR_CLIENTS), False, id="only for clients"),
        pytest.param("ca.crt", certificate("authority", MAY_SIGN, days=(-9, -1)), False, id="an expired authority"),
        pytest.param("ca.crt", certificate("authority", MAY_SIGN, days=(1, 365)), False, id="a future authority"),
        pytest.param("ca.crt", certificate("authority", MAY_SIGN, FOR_CLIENTS), False, id="an authority for clients"),
        pytest.param("ca.crt", certificate("authority"), False, id="an authority that may not sign"),
    ],
)
def test_only_a_certificate_that_the_api_server_accepts_is_kept(key, value, want):
    assert are_usable(SIGNED | {key: value}, HOSTS, NOW) == want


def test_a_replica_whose_clock_is_ahead_generates_a_usable_certificate():
    assert are_usable(generate(HOSTS, NOW + timedelta(days=400)), HOSTS, NOW)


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
