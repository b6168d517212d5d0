"""What the process was told: flags over environment (BERTH_*) over the configuration file over defaults.

Each value is checked where it comes from, so that a fault names the flag, the variable, or the path in the file.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from pathlib import Path
from typing import Any, Final, Literal, cast

from berth_server.config.addresses import ListenAddress, TcpAddress, parse_listen_address, parse_tcp_address
from berth_server.config.faults import ConfigError
from berth_server.config.file import FILE_SETTINGS, Config, parse_config
from berth_server.objects.duration import parse_duration
from berth_server.objects.timestamps import parse_time

DEFAULT_LISTEN: Final = TcpAddress("127.0.0.1", 50051)
DEFAULT_METRICS_LISTEN: Final = TcpAddress("127.0.0.1", 9464)
KUBERNETES: Final = "kubernetes"
DEFAULT_LEASE: Final = "berth"
DEFAULT_PLAY: Final = 20.0
_OFF: Final = "off"
_NAME: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_MAX_NAME: Final = 253
_TRUTHS: Final = {"true": True, "1": True, "false": False, "0": False}


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files. `client_ca`: callers must have a certificate of one of these authorities; None: they need none."""

    certificate: Path
    key: Path
    client_ca: Path | None = None


@dataclass(frozen=True, slots=True)
class Settings:
    """How the server runs. `cluster`: `kubernetes`, a file or directory of manifests, or `-` for standard input.

    `metrics_listen` None: no metrics endpoint. `as_of`: the instant that freshness is judged at (files only).
    `play`: seconds that a Run runs when the cluster of a file is brought to life, None when it is not.
    `log_format` None: text on a terminal, else JSON. `show`: print what is served at start. `kubeconfig` and `context`
    say how to reach a real cluster (empty: KUBECONFIG, else the Pod's own credentials, else ~/.kube/config); `events`:
    whether Kubernetes Events are written there. `rescue_scheduled`: whether what was assigned to a candidate that went
    before anybody began is taken back. `traces`: where spans go; `otlp` needs the extra `otel`.
    `leader_elect`: whether replicas on a real cluster elect one that decides, by a Lease of that name (empty
    `lease_namespace`: the Pod's own, else `default`); `advertise`: where others call this one (None: where it listens).
    `health_listen`: one more port, without TLS, for health alone. `metrics_token_file`: what whoever scrapes must know;
    `metrics_tls`: whether metrics are encrypted as the listeners are. `auth`: who asks callers for their rights; None:
    see `reviews_callers`.
    """

    cluster: str = KUBERNETES
    listen: tuple[ListenAddress, ...] = (DEFAULT_LISTEN,)
    metrics_listen: TcpAddress | None = DEFAULT_METRICS_LISTEN
    driver: Literal["in-process", "off"] = "in-process"
    role: Literal["scheduler", "reader"] = "scheduler"
    as_of: datetime | Literal["now"] | None = None
    play: float | None = None
    config: Path | None = None
    log_format: Literal["json", "text"] | None = None
    reflection: bool = True
    show: bool = False
    kubeconfig: str = ""
    context: str = ""
    events: bool = True
    rescue_scheduled: bool = True
    log_decisions: bool = False
    traces: Literal["otlp", "off"] = "off"
    leader_elect: bool = True
    lease_name: str = DEFAULT_LEASE
    lease_namespace: str = ""
    advertise: TcpAddress | None = None
    tls_cert_file: Path | None = None
    tls_key_file: Path | None = None
    tls_client_ca_file: Path | None = None
    health_listen: TcpAddress | None = None
    metrics_token_file: Path | None = None
    metrics_tls: bool = False
    auth: Literal["kubernetes", "none"] | None = None

    @property
    def reviews_callers(self) -> bool:
        """Whether the API server is asked who calls and what they may do: by default where there are strangers."""
        if self.auth is None:
            return self.cluster == KUBERNETES and self.tls is not None
        return self.auth == KUBERNETES

    @property
    def tls(self) -> TlsFiles | None:
        """What the listeners are encrypted with; None: they are not."""
        if self.tls_cert_file is None or self.tls_key_file is None:
            return None
        return TlsFiles(self.tls_cert_file, self.tls_key_file, self.tls_client_ca_file)


def resolve(flags: Mapping[str, Any], environ: Mapping[str, str]) -> tuple[Settings, Config]:
    """Return the settings and the configuration file that they name.

    `flags`: values by name of the field, as click gives them; None or an empty tuple means not given. Variables are
    BERTH_ and the field's name; an empty one counts as absent. Raises ConfigError with every fault found.
    """
    faults: list[str] = []
    path = flags.get("config") or environ.get("BERTH_CONFIG")
    config = _load(Path(path), faults) if path else Config()
    values: dict[str, Any] = {"config": Path(path)} if path else {}
    for name, convert in _CONVERT.items():
        given = next(_sources(name, flags, environ, config, path), None)
        if given is None:
            continue
        origin, raw = given
        try:
            values[name] = convert(raw)
        except ValueError as error:
            faults.append(f"{origin}: {error}")
    faults.extend(_contradictions(values))
    if faults:
        raise ConfigError(faults)
    if values.get("role") == "reader":
        values["driver"] = _OFF
    return Settings(**values), config


def _load(path: Path, faults: list[str]) -> Config:
    try:
        return parse_config(path.read_text(encoding="utf-8"))
    except ConfigError as error:
        faults.extend(f"{path}: {fault}" for fault in error.faults)
    except UnicodeDecodeError:
        faults.append(f"{path}: is not UTF-8 text")
    except OSError as error:
        faults.append(f"{path}: {(error.strerror or str(error)).lower()}")
    return Config()


def _sources(
    name: str, flags: Mapping[str, Any], environ: Mapping[str, str], config: Config, path: object
) -> Iterator[tuple[str, Any]]:
    """Where the value of one field is given, strongest first."""
    if flags.get(name) not in (None, ()):
        yield f"--{name.replace('_', '-')}", flags[name]
    variable = f"BERTH_{name.upper()}"
    if environ.get(variable):
        yield variable, environ[variable]
    key = _FILE_KEY.get(name, "")
    if key in config.settings:
        yield f"{path}: {key}", config.settings[key]


def _contradictions(values: Mapping[str, Any]) -> Iterator[str]:
    if values.get("cluster", KUBERNETES) == KUBERNETES:
        for name, text in (("as_of", "--as-of"), ("play", "--play")):
            if values.get(name) is not None:
                yield f"{text}: is for a cluster from a file: name one with --cluster"
    else:
        for name in ("kubeconfig", "context", "lease_name", "lease_namespace"):
            if values.get(name) is not None:
                flag = name.replace("_", "-")
                yield f"--{flag}: is for a real cluster: leave out --cluster, or set it to {KUBERNETES}"
    if ("tls_cert_file" in values) != ("tls_key_file" in values):
        yield "--tls-cert-file and --tls-key-file: are a pair: set both or none"
    elif "tls_client_ca_file" in values and "tls_cert_file" not in values:
        yield "--tls-client-ca-file: needs --tls-cert-file and --tls-key-file"
    if values.get("metrics_tls") and "tls_cert_file" not in values:
        yield "--metrics-tls: needs --tls-cert-file and --tls-key-file"
    if values.get("auth") == KUBERNETES and values.get("cluster", KUBERNETES) != KUBERNETES:
        yield f"--auth: {KUBERNETES} needs a real cluster, which knows users: leave it out, or set it to none"
    if values.get("role") == "reader" and values.get("driver") == "in-process":
        yield "--driver: a reader does not drive: leave it out, or set it to off"


def _text(raw: Any) -> str:
    if not isinstance(raw, str) or not raw:
        raise ValueError("must be a string that is not empty")
    return raw


def _choice(*allowed: str) -> Callable[[Any], str]:
    def convert(raw: Any) -> str:
        if raw not in allowed:
            raise ValueError(f"must be {' or '.join(allowed)}, not {raw!r}")
        return cast("str", raw)

    return convert


def _truth(raw: Any) -> bool:
    if isinstance(raw, bool):
        return raw
    if not isinstance(raw, str) or raw.lower() not in _TRUTHS:
        raise ValueError(f"must be true or false, not {raw!r}")
    return _TRUTHS[raw.lower()]


def _switch(raw: Any) -> bool:
    """Like a truth; `on` and `off` are what people write, and what YAML makes of them is a boolean."""
    return raw == "on" if raw in ("on", _OFF) else _truth(raw)


def _listen(raw: Any) -> tuple[ListenAddress, ...]:
    texts = raw.split(",") if isinstance(raw, str) else list(raw) if isinstance(raw, (list, tuple)) else []
    if not texts:
        raise ValueError("must be an address or a list of them")
    return tuple(parse_listen_address(_text(text).strip()) for text in texts)


def _object_name(raw: Any) -> str:
    text = _text(raw)
    if len(text) > _MAX_NAME or not _NAME.fullmatch(text):
        raise ValueError(f"must be the name of a Kubernetes object: small letters, digits, - and ., not {raw!r}")
    return text


def _advertise(raw: Any) -> TcpAddress:
    address = parse_tcp_address(_text(raw))
    if address.is_wildcard:
        raise ValueError(f"must be a host that others can call, not {raw!r}")
    return address


def _tcp(raw: Any) -> TcpAddress:
    return parse_tcp_address(_text(raw))


def _path(raw: Any) -> Path:
    return Path(_text(raw))


def _metrics_listen(raw: Any) -> TcpAddress | None:
    return None if raw == _OFF else parse_tcp_address(_text(raw))


def _as_of(raw: Any) -> datetime | Literal["now"]:
    if raw == "now":
        return "now"
    instant = parse_time(_text(raw))
    if instant is None:
        raise ValueError(f"must be now or an instant such as 2026-03-01T12:00:00Z, not {raw!r}")
    return instant


def _play(raw: Any) -> float | None:
    if isinstance(raw, bool) or (isinstance(raw, str) and raw.lower() in _TRUTHS):
        return DEFAULT_PLAY if _truth(raw) else None
    text = _text(raw).strip()
    seconds = parse_duration(text)
    if seconds is None or seconds <= 0:
        raise ValueError(f"must be a duration above 0 such as 20s, not {text!r}")
    return seconds


_CONVERT: Final[Mapping[str, Callable[[Any], Any]]] = {
    "cluster": _text,
    "listen": _listen,
    "metrics_listen": _metrics_listen,
    "driver": _choice("in-process", _OFF),
    "role": _choice("scheduler", "reader"),
    "as_of": _as_of,
    "play": _play,
    "log_format": _choice("json", "text"),
    "reflection": _truth,
    "show": _truth,
    "kubeconfig": _text,
    "context": _text,
    "events": _switch,
    "rescue_scheduled": _switch,
    "log_decisions": _switch,
    "traces": _choice("otlp", _OFF),
    "leader_elect": _switch,
    "lease_name": _object_name,
    "lease_namespace": _object_name,
    "advertise": _advertise,
    "tls_cert_file": _path,
    "tls_key_file": _path,
    "tls_client_ca_file": _path,
    "health_listen": _tcp,
    "metrics_token_file": _path,
    "metrics_tls": _switch,
    "auth": _choice(KUBERNETES, "none"),
}
assert {*_CONVERT, "config"} == {each.name for each in fields(Settings)}
_FILE_KEY: Final = {name: key for name in _CONVERT for key in FILE_SETTINGS if key.lower() == name.replace("_", "")}
