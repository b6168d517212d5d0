"""Combines flags, environment variables and the configuration file into the server's settings."""

from collections.abc import Iterator, Mapping
from typing import Any

from berth_server.config.faults import ConfigError
from berth_server.config.file import Config
from berth_server.config.loading import load_config
from berth_server.config.options import Given, flag_of, given_values, parse_values
from berth_server.config.settings import FILE_SETTINGS, KUBERNETES, Settings


def resolve(flags: Mapping[str, Any], environ: Mapping[str, str]) -> tuple[Settings, Config]:
    """Return the settings and the parsed configuration file. Raises ConfigError with all errors."""
    faults: list[str] = []
    path = flags.get("config") or environ.get("BERTH_CONFIG")
    try:
        config = load_config(path, flags.get("scheduler_config") or environ.get("BERTH_SCHEDULER_CONFIG"))
    except ConfigError as error:
        config = Config()
        faults = list(error.faults)
    # The file's values come first, so that flags and variables override them. FILE_SETTINGS gives the field for a key,
    # and `Given` pairs a raw value with its origin, for errors.
    given = {FILE_SETTINGS[key]: Given(f"{path}: {key}", raw) for key, raw in config.settings.items()}
    given |= given_values(Settings, {**flags, "config": str(path) if path else None}, environ)
    values = parse_values(Settings, given, faults)  # appends to `faults`
    faults.extend(_contradictions(values))
    if not faults:
        settings = Settings(**values)
        faults += [*_extender_faults(settings, config), *_unsupported(settings, config), *_lease_faults(settings)]
    if faults:
        raise ConfigError(faults)
    if values.get("role") == "reader":
        values["driver"] = "off"
    if values.get("welcome"):
        values.setdefault("log_level", "warning")  # more lines would scroll its one screen away
    return Settings(**values), config


def _lease_faults(settings: Settings) -> Iterator[str]:
    if not settings.elects:  # no leader election
        return
    remedy = "set --lease-duration, --renew-deadline or --retry-period"
    if settings.scheduler_config is not None:
        remedy += f", which override leaderElection in {settings.scheduler_config}"
    for fault in settings.lease_timing.faults():
        yield f"{fault}: {remedy}"


def _unsupported(settings: Settings, config: Config) -> Iterator[str]:
    """Yield an error for each part of kube-scheduler's profiles that Berth cannot run, such as an extender.

    A server must not place Pods by only a part of their rules. The CLI adds a caveat to its answers instead.
    """
    for part in dict.fromkeys(part for profile in config.profiles for part in profile.unsupported):
        yield (
            f"{settings.scheduler_config}: Berth cannot run {part}: remove it from the file,"
            " or install a plugin of Berth that does its work"
        )


def _flags_of_another_source(values: Mapping[str, Any]) -> Iterator[str]:
    """Yield an error for each flag that is only for files on a real cluster, and the other way round."""
    if values.get("cluster", KUBERNETES) == KUBERNETES:
        for name in ("as_of", "play"):
            if values.get(name) is not None:
                yield f"{flag_of(name)}: applies only to a cluster from a file: pass one with --cluster"
    else:
        for name in ("kubeconfig", "context", "lease_name", "lease_namespace"):
            if values.get(name) is not None:
                yield f"{flag_of(name)}: applies only to a real cluster: leave out --cluster, or set it to {KUBERNETES}"


def _contradictions(values: Mapping[str, Any]) -> Iterator[str]:
    yield from _flags_of_another_source(values)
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
    address = settings.extender_listen
    tls = settings.extender_tls
    if address is None:
        return
    if tls is None and settings.extender_client_ca_file is not None:
        yield "--extender-client-ca-file: needs --tls-cert-file and --tls-key-file"
    elif tls is None or tls.client_ca is None:
        if not address.is_loopback:
            yield (
                "--extender-listen: without client certificates only loopback addresses are allowed, such as"
                f" 127.0.0.1:{address.port}; for {address}, use TLS with --extender-client-ca-file"
            )
        elif settings.reviews_callers:  # callers are checked with RBAC, so each needs a token or a certificate
            yield "--extender-listen: kube-scheduler sends no token: set --extender-client-ca-file, or --auth none"
    if settings.role == "reader":
        yield "--extender-listen: a reader knows no reservations and cannot bind: leave out one of it and --role"
    if config.pods.mode == "off":
        yield "--extender-listen: the extender needs Pods: set kinds.pod.mode to read or schedule"
    names = [profile.name for profile in config.profiles]
    if settings.extender_profile not in ("", *names):  # "" selects the first profile
        yield f"--extender-profile: no profile {settings.extender_profile!r}; known profiles: {', '.join(names)}"
