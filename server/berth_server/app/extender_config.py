"""`berth-server extender-config`: prints the KubeSchedulerConfiguration that matches the server's settings."""

import sys
from collections.abc import Iterator
from copy import deepcopy
from typing import Any
from urllib.parse import urlsplit

import yaml

from berth_server.app.extender import url_of
from berth_server.app.wiring import StartError, engines_of, kinds_of
from berth_server.config.file import Config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.frozen import Frozen


class SchedulerSide(Frozen):
    """The flags that describe kube-scheduler. Its paths need not exist on this machine."""

    url: str = ""
    ignorable: bool = False
    server_name: str = ""
    scheduler_ca_file: str = ""
    scheduler_cert_file: str = ""
    scheduler_key_file: str = ""
    scheduler_kubeconfig: str = ""


def extender_config(settings: Settings, config: Config, **flags: Any) -> None:
    """Print the configuration as YAML. Raises StartError."""
    sys.stdout.write(yaml.safe_dump(scheduler_configuration(settings, config, SchedulerSide(**flags)), sort_keys=False))


def scheduler_configuration(settings: Settings, config: Config, side: SchedulerSide) -> dict[str, Any]:
    """Return the KubeSchedulerConfiguration. Raises StartError."""
    address = settings.extender_listen
    if address is None:
        raise StartError("--extender-listen: pass the address that the server uses, such as 127.0.0.1:8888")
    # With port 0, the server chooses a port when it starts, so only --url can give the address.
    url = side.url or (url_of(settings, address) if address.port else "")
    if faults := list(_faults(settings, side, url)):
        raise StartError("\n".join(faults))
    engines = engines_of(config, Kinds(kinds_of(settings, config)))
    first_profile = next(iter(engines))
    profile = engines[settings.extender_profile or first_profile][POD].profile
    custom = profile.only_custom()  # kube-scheduler runs its own built-in plugins
    verbs: dict[str, Any] = {"filterVerb": "filter", "bindVerb": "bind"}
    # With the sum of the weights, a plugin counts as much in kube-scheduler as in Berth. If no custom plugin scores,
    # leave `prioritize` out, which saves a call.
    if weight := sum(score_weight for _, score_weight in custom.scores):
        verbs |= {"prioritizeVerb": "prioritize", "weight": weight}
    transport: dict[str, Any] = {"nodeCacheCapable": True, "httpTimeout": "5s"}
    if settings.tls is not None:
        tls = {
            "serverName": side.server_name or urlsplit(url).hostname,  # also verifies the leader after a redirect
            "caFile": side.scheduler_ca_file,
            "certFile": side.scheduler_cert_file,
            "keyFile": side.scheduler_key_file,
        }
        transport |= {"enableHTTPS": True, "tlsConfig": {key: value for key, value in tls.items() if value}}
    # `preempt` gets an entry of its own, which is always ignorable. Otherwise kube-scheduler would give up a preemption
    # if the call failed, or if the answer named a victim on another Node, as it must for a group that is evicted whole.
    # Berth would then have no way to make kube-scheduler try again, not even by a write to the Pod.
    extenders = [
        {"urlPrefix": url, **verbs, "ignorable": side.ignorable, **transport},
        # Without the copy, YAML would print the shared `tlsConfig` as an alias.
        {"urlPrefix": url, "preemptVerb": "preempt", "ignorable": True, **deepcopy(transport)},
    ]
    connection = {"clientConnection": {"kubeconfig": side.scheduler_kubeconfig}} if side.scheduler_kubeconfig else {}
    return {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        **connection,
        "extenders": extenders,
    }


def _faults(settings: Settings, side: SchedulerSide, url: str) -> Iterator[str]:
    tls = settings.extender_tls
    scheme = "http" if tls is None else "https"
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme == scheme and bool(parts.hostname) and parts.port != 0 and parts.path in ("", "/")
    except ValueError:
        is_valid = False
    if not is_valid:
        yield f"--url: pass the address at which kube-scheduler reaches the extender, as {scheme}://HOST:PORT"
    if tls is not None and not side.scheduler_ca_file:
        yield "--scheduler-ca-file: is required with TLS, because kube-scheduler would accept any certificate"
    if tls is not None and tls.client_ca is not None and not (side.scheduler_cert_file and side.scheduler_key_file):
        yield "--scheduler-cert-file and --scheduler-key-file: are required, because the extender requires certificates"
