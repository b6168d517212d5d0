"""The settings of `berth-server drive`, from flags and variables."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Literal

from berth_server.config.addresses import parse_listen_address
from berth_server.config.faults import ConfigError
from berth_server.config.options import given_values, option, parse_values
from berth_server.config.settings import LogLevel, parse_bool, same_as_for_serve

MAX_LEASE: Final = 300.0
"""The most seconds that `--lease` may give a driver between Pop and Done. It is unrelated to the leader's Lease."""


def _parse_target(raw: str) -> str:
    """Validate the server's address, and return the text unchanged."""
    parse_listen_address(raw)
    return raw


def _parse_lease(raw: str) -> float:
    with suppress(ValueError):
        if 1 <= float(raw) <= MAX_LEASE:
            return float(raw)
    raise ValueError(f"must be 1 to {MAX_LEASE:g} seconds, not {raw}")


def _parse_existing_file(raw: str) -> Path:
    if not Path(raw).is_file():
        raise ValueError(f"{raw} is not a file")
    return Path(raw)


def _existing_file_option(text: str) -> Path | None:
    return option(None, _parse_existing_file, "FILE", text)


@dataclass(frozen=True, slots=True)
class DriveSettings:
    """The server that a driver connects to, and the driver's credentials."""

    # `option` takes the default, the parser, the value's name in `--help`, and the help text.
    target: str = option(
        "127.0.0.1:50051", _parse_target, "ADDRESS", "The server's host:port or unix:///path (default 127.0.0.1:50051)."
    )
    lease: float = option(
        30.0,
        _parse_lease,
        "SECONDS",
        "Time allowed to schedule a Run or Pod before the server requeues it (default 30).",
    )
    four_calls: bool = option(
        False, parse_bool, "", "Call Filter, Score and Reserve in place of the faster Plan.", is_flag=True
    )
    log_format: Literal["json", "text"] | None = same_as_for_serve("log_format")
    log_level: LogLevel = same_as_for_serve("log_level")
    tls_ca_file: Path | None = _existing_file_option("Use TLS, and verify the server with these CAs (PEM).")
    tls_cert_file: Path | None = _existing_file_option("The client certificate (PEM), for mutual TLS.")
    tls_key_file: Path | None = _existing_file_option("The private key of the client certificate (PEM).")
    token_file: Path | None = _existing_file_option("A service account token to send; reloaded every minute.")


def resolve(flags: Mapping[str, Any], environ: Mapping[str, str]) -> DriveSettings:
    """Return the settings; an empty flag selects the default. Raises ConfigError with all errors."""
    values_by_field = given_values(DriveSettings, flags, environ)
    not_empty = {field: value for field, value in values_by_field.items() if value.raw}

    faults: list[str] = []
    values = parse_values(DriveSettings, not_empty, errors=faults)
    faults += _tls_faults(given_fields=not_empty.keys())
    if faults:
        raise ConfigError(faults)
    return DriveSettings(**values)


def _tls_faults(given_fields: Collection[str]) -> Iterator[str]:
    has_certificate = "tls_cert_file" in given_fields
    has_key = "tls_key_file" in given_fields
    if has_certificate != has_key:
        yield "--tls-cert-file and --tls-key-file: set both or neither"

    has_credentials = has_certificate or has_key or "token_file" in given_fields
    if has_credentials and "tls_ca_file" not in given_fields:
        yield "--tls-ca-file: must be given with a certificate or a token, because they require TLS"
