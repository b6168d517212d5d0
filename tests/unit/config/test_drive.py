"""Settings of an external driver: flags override variables, and all errors are reported together."""

from pathlib import Path
from typing import Any

import pytest

from berth_server.config.drive import DriveSettings, resolve
from berth_server.config.faults import ConfigError

NAMES = ("target", "lease", "log_format", "tls_ca_file", "tls_cert_file", "tls_key_file", "token_file")


def resolved(variables: dict[str, str] | None = None, **flags: Any) -> DriveSettings:
    """Resolve the settings. Omitted flags are None, as click passes them."""
    return resolve({name: flags.get(name) for name in NAMES}, variables or {})


def test_defaults() -> None:
    """The default target is a local server without TLS."""
    assert resolved() == DriveSettings("127.0.0.1:50051", 30.0, log_format=None)


def test_flags_go_before_variables(tmp_path: Path) -> None:
    authority = tmp_path / "ca.pem"
    authority.touch()
    variables = {"BERTH_TARGET": "a:1", "BERTH_LEASE": "5", "BERTH_TLS_CA_FILE": str(authority)}
    assert resolved(variables, target="unix:///b") == DriveSettings("unix:///b", 5.0, tls_ca_file=authority)


@pytest.mark.parametrize(
    ("flags", "want"),
    [
        pytest.param({"target": "nowhere"}, "--target: ", id="target"),
        pytest.param({"lease": "soon"}, "--lease: must be 1 to 300 seconds, not soon", id="no number"),
        pytest.param({"lease": "301"}, "--lease: must be 1 to 300 seconds, not 301", id="too long"),
        pytest.param({"lease": "nan"}, "--lease: must be 1 to 300 seconds, not nan", id="not a number"),
        pytest.param({"log_format": "xml"}, "--log-format: must be json or text, not 'xml'", id="format"),
        pytest.param({"tls_ca_file": "/no/such"}, "--tls-ca-file: /no/such is not a file", id="no file"),
        pytest.param(
            {"tls_ca_file": __file__, "tls_key_file": __file__}, "--tls-cert-file and --tls-key-file", id="half a pair"
        ),
        pytest.param({"token_file": __file__}, "--tls-ca-file: must be given with", id="a token without TLS"),
    ],
)
def test_faults(flags: dict[str, Any], want: str) -> None:
    """The error is one sentence that names the flag."""
    with pytest.raises(ConfigError) as caught:
        resolved(**flags)
    (fault,) = caught.value.faults
    assert fault.startswith(want)


def test_all_faults_at_once() -> None:
    with pytest.raises(ConfigError) as caught:
        resolved(target="nowhere", lease="0", log_format="xml")
    assert len(caught.value.faults) == 3
