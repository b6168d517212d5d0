"""Combines flags, environment variables and the configuration file into the server's settings."""

from collections.abc import Iterator, Mapping
from typing import Any

from berth_server.config.addresses import TcpAddress
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config
from berth_server.config.loading import load_config
from berth_server.config.options import Given, flag_of, given_values, parse_values
from berth_server.config.settings import FILE_SETTINGS, KUBERNETES, Settings


def resolve(flags: Mapping[str, Any], environ: Mapping[str, str]) -> tuple[Settings, Config]:
    """Return the settings and the parsed configuration file. Raises ConfigError with all errors."""
    faults: list[str] = []
    config_path = flags.get("config") or environ.get("BERTH_CONFIG")
    scheduler_config_path = flags.get("scheduler_config") or environ.get("BERTH_SCHEDULER_CONFIG")
    try:
        config = load_config(config_path, scheduler_config_path)
    except ConfigError as error:
        config = Config()  # carry on, so that the errors in the flags are reported too
        faults += error.faults

    raw_values = _collect_raw_values(flags, environ, config, config_path)
    values = parse_values(Settings, raw_values, errors=faults)
    faults += _contradictions(values)
    if faults:
        raise ConfigError(faults)

    _check_complete_settings(Settings(**values), config)
    return Settings(**_with_implied_values(values)), config


def _collect_raw_values(
    flags: Mapping[str, Any], environ: Mapping[str, str], config: Config, config_path: str | None
) -> dict[str, Given]:
    """Return each value that the user has given, by the name of its field. Flags and variables override the file."""
    from_file = {}
    for key, raw in config.settings.items():
        field_name = FILE_SETTINGS[key]
        from_file[field_name] = Given(origin=f"{config_path}: {key}", raw=raw)

    # The parser of --config takes only a string, so the path is converted to one.
    flags_with_path = {**flags, "config": str(config_path) if config_path else None}
    return from_file | given_values(Settings, flags_with_path, environ)


def _with_implied_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Add the values that follow from `--role reader` and from `--welcome`."""
    result = dict(values)
    if values.get("role") == "reader":
        result["driver"] = "off"
    if values.get("welcome"):
        result.setdefault("log_level", "warning")  # more lines would scroll its one screen away
    return result


def _check_complete_settings(settings: Settings, config: Config) -> None:
    """Run the checks that need the defaults too, and not only the values that the user has given."""
    faults = [
        *_extender_faults(settings, config),
        *_unsupported_profile_faults(settings, config),
        *_lease_faults(settings),
    ]
    if faults:
        raise ConfigError(faults)


def _lease_faults(settings: Settings) -> Iterator[str]:
    if not settings.elects:  # no leader election
        return
    remedy = "set --lease-duration, --renew-deadline or --retry-period"
    if settings.scheduler_config is not None:
        remedy += f", which override leaderElection in {settings.scheduler_config}"
    for fault in settings.lease_timing.faults():
        yield f"{fault}: {remedy}"


def _unsupported_profile_faults(settings: Settings, config: Config) -> Iterator[str]:
    """Yield an error for each part of kube-scheduler's profiles that Berth cannot run, such as an extender.

    A server must not place Pods by only a part of their rules. The CLI adds a caveat to its answers instead.
    """
    parts: list[str] = []
    for profile in config.profiles:
        parts += profile.unsupported
    for part in dict.fromkeys(parts):
        yield (
            f"{settings.scheduler_config}: Berth cannot run {part}: remove it from the file,"
            " or install a plugin of Berth that does its work"
        )


def _flags_for_other_cluster_type(values: Mapping[str, Any]) -> Iterator[str]:
    """Yield an error for each flag that does not apply to this type of cluster: a real one, or one from files."""
    if values.get("cluster", KUBERNETES) == KUBERNETES:
        for name in ("as_of", "play"):
            if values.get(name) is not None:
                yield f"{flag_of(name)}: applies only to a cluster from a file: pass one with --cluster"
    else:
        for name in ("kubeconfig", "context", "lease_name", "lease_namespace"):
            if values.get(name) is not None:
                yield f"{flag_of(name)}: applies only to a real cluster: leave out --cluster, or set it to {KUBERNETES}"


def _contradictions(values: Mapping[str, Any]) -> Iterator[str]:
    yield from _flags_for_other_cluster_type(values)
    if ("tls_cert_file" in values) != ("tls_key_file" in values):
        yield "--tls-cert-file and --tls-key-file: set both or neither"
    elif "tls_client_ca_file" in values and "tls_cert_file" not in values:
        yield "--tls-client-ca-file: needs --tls-cert-file and --tls-key-file"
    if values.get("log_decisions") and values.get("log_level") in ("warning", "error"):
        yield "--log-decisions: decisions are logged at level info: set --log-level to info or debug"
    if values.get("metrics_tls") and "tls_cert_file" not in values:
        yield "--metrics-tls: needs --tls-cert-file and --tls-key-file"
    if values.get("auth") == KUBERNETES and values.get("cluster", KUBERNETES) != KUBERNETES:
        yield f"--auth: {KUBERNETES} needs a real cluster: leave it out, or set it to none"
    if values.get("role") == "reader" and values.get("driver") == "in-process":
        yield "--driver: a reader does not schedule: leave it out, or set it to off"


def _extender_faults(settings: Settings, config: Config) -> Iterator[str]:
    if settings.extender_listen is None:
        return
    yield from _extender_security_faults(settings, settings.extender_listen)
    if settings.role == "reader":
        yield "--extender-listen: a reader knows no reservations and cannot bind: leave out one of it and --role"
    if config.pods.mode == "off":
        yield "--extender-listen: the extender needs Pods: set kinds.pod.mode to read or schedule"
    names = [profile.name for profile in config.profiles]
    if settings.extender_profile not in ("", *names):  # "" selects the first profile
        yield f"--extender-profile: no profile {settings.extender_profile!r}; known profiles: {', '.join(names)}"


def _extender_security_faults(settings: Settings, address: TcpAddress) -> Iterator[str]:
    """Yield an error if the extender's port needs client certificates and does not ask for them."""
    tls = settings.extender_tls
    if tls is not None and tls.client_ca is not None:
        return
    if tls is None and settings.extender_client_ca_file is not None:
        yield "--extender-client-ca-file: needs --tls-cert-file and --tls-key-file"
    elif not address.is_loopback:
        yield (
            "--extender-listen: without client certificates only loopback addresses are allowed, such as"
            f" 127.0.0.1:{address.port}; for {address}, use TLS with --extender-client-ca-file"
        )
    elif settings.reviews_callers:  # callers are checked with RBAC, so each needs a token or a certificate
        yield "--extender-listen: kube-scheduler sends no token: set --extender-client-ca-file, or --auth none"
