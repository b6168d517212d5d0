"""Reads kube-scheduler's KubeSchedulerConfiguration, for `--scheduler-config`, and turns it into Berth's profiles.

The file may also be a ConfigMap that contains the configuration. `scheduler_profile` translates each profile.

Like kube-scheduler, the parser refuses unknown keys: a misspelled `pluginConfig` would silently change every placement.
A field of type `Any` below is a key that is accepted but not used.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec

from berth.manifests.schema import SchemaError, Text, camel_case, convert
from berth_server.config.faults import ConfigError
from berth_server.config.file import SchedulerImport
from berth_server.config.kinds import KUBE_SCHEDULER_LEASE, KUBE_SCHEDULER_NAME
from berth_server.config.scheduler_profile import KubeProfile, ProfileTranslator
from berth_server.config.strict_yaml import load_yaml_documents
from berth_server.config.values import duration
from berth_server.objects.frozen import Frozen

_KIND: Final = "KubeSchedulerConfiguration"
_API_VERSION: Final = "kubescheduler.config.k8s.io/v1"
_SKIPPED: Final = (
    "apiVersion",
    "kind",
    "clientConnection",
    "delayCacheUntilActive",
    "enableContentionProfiling",
    "enableProfiling",
    "parallelism",
    "percentageOfNodesToScore",
    "percentageOfPlacementsToScore",
    "podInitialBackoffSeconds",
    "podMaxBackoffSeconds",
)
"""Top-level keys that are accepted and ignored. Most tune the process; Berth always scores all Nodes."""
_LeaseTime = Annotated[float, duration(zero="the default")]


class _ManagedResource(Frozen):
    name: Text
    ignored_by_scheduler: bool = False


class _Extender(Frozen):
    url_prefix: str = ""
    managed_resources: tuple[_ManagedResource, ...] = ()
    filter_verb: Any = None
    preempt_verb: Any = None
    prioritize_verb: Any = None
    bind_verb: Any = None
    weight: Any = None
    enable_https: Any = None
    tls_config: Any = None
    http_timeout: Any = None
    node_cache_capable: Any = None
    ignorable: Any = None


class _LeaderElection(Frozen):
    resource_namespace: str = ""
    resource_name: str = ""
    resource_lock: Any = None
    leader_elect: Any = None
    lease_duration: _LeaseTime = 0.0
    renew_deadline: _LeaseTime = 0.0
    retry_period: _LeaseTime = 0.0

    def settings(self) -> dict[str, str]:
        """Return the times that are set, as Berth's own file would give them."""
        times = {
            "leaseDuration": self.lease_duration,
            "renewDeadline": self.renew_deadline,
            "retryPeriod": self.retry_period,
        }
        return {key: f"{seconds:.9f}s" for key, seconds in times.items() if seconds}


class _Configuration(Frozen):
    profiles: tuple[KubeProfile, ...] = ()
    extenders: tuple[_Extender, ...] = ()
    leader_election: _LeaderElection = msgspec.field(default_factory=_LeaderElection)


def is_scheduler_config(text: str) -> bool:
    """Whether `text` has a KubeSchedulerConfiguration, valid or not."""
    try:
        return _KIND in text and bool(_configurations(source="", text=text))
    except ConfigError:
        return False


def parse_scheduler_config(text: str, source: str) -> SchedulerImport:
    """Parse the file named `source`. Raises ConfigError with all errors, each of which starts with `source`."""
    candidates = _configurations(source, text)
    if not candidates:
        raise ConfigError([f"{source}: has no {_KIND}, and no ConfigMap with one; Berth's own file goes to --config"])
    if len(candidates) > 1:
        raise ConfigError([f"{source}: has {len(candidates)} objects of kind {_KIND}; keep only one"])
    where, data = candidates[0]
    if data.get("apiVersion") != _API_VERSION:
        raise ConfigError([f"{where}: apiVersion: must be {_API_VERSION}; convert the file to that version"])
    try:
        file = convert(data, _Configuration, key_of=_key_of, other_keys=_SKIPPED)
    except SchemaError as error:
        raise ConfigError([f"{where}: {fault}" for fault in error.faults]) from None
    return _translated(file, where)


def _translated(file: _Configuration, where: str) -> SchedulerImport:
    """Translate all profiles, and the settings of leader election. `where` is the file's location, for messages."""
    entries = file.profiles or (KubeProfile(),)
    # As in kube-scheduler, a single profile needs no name.
    if len(entries) == 1 and entries[0].scheduler_name is None:
        entries = (replace(entries[0], scheduler_name=KUBE_SCHEDULER_NAME),)
    managed = (resource for extender in file.extenders for resource in extender.managed_resources)
    ignored = [resource.name for resource in managed if resource.ignored_by_scheduler]
    # The name appears in answers, so leave out a password in the URL.
    extenders = tuple(f"Extender {re.sub(r'//[^/]*@', '//', extender.url_prefix)}" for extender in file.extenders)
    profiles = []
    faults = []
    warnings = []
    names = [entry.scheduler_name for entry in entries]
    for index, entry in enumerate(entries):
        path = f"{where}: profiles[{index}]"
        if entry.scheduler_name is None:
            faults.append(f"{path}.schedulerName: must be set when there are several profiles")
        elif entry.scheduler_name in names[:index]:
            faults.append(f"{path}.schedulerName: {entry.scheduler_name!r} already has a profile; rename one")
        translator = ProfileTranslator(entry, path)
        profile = translator.profile(ignored)
        # Berth calls no extender, so each extender counts as an unsupported part of every profile.
        profiles.append(replace(profile, unsupported=profile.unsupported + extenders))
        faults += translator.faults
        warnings += translator.warnings
    if faults:
        raise ConfigError(faults)
    namespace, name = KUBE_SCHEDULER_LEASE.split("/")
    lease = f"{file.leader_election.resource_namespace or namespace}/{file.leader_election.resource_name or name}"
    return SchedulerImport(tuple(profiles), lease, tuple(warnings), file.leader_election.settings())


def _configurations(source: str, text: str) -> list[tuple[str, dict[str, Any]]]:
    """Return each configuration in a file, with its location. Raises ConfigError."""
    documents = [(source, document) for document in _documents(source, text)]
    entries = [entry for _, document in documents for entry in _config_map_entries(source, document)]
    documents += [(where, document) for where, content in entries for document in _documents(where, content)]
    return [(where, data) for where, data in documents if isinstance(data, dict) and data.get("kind") == _KIND]


def _documents(where: str, text: str) -> list[Any]:
    try:
        return load_yaml_documents(text)
    except ValueError as error:
        raise ConfigError([f"{where}: {error}"]) from error


def _config_map_entries(where: str, document: Any) -> Iterator[tuple[str, str]]:
    """Yield the location and text of each ConfigMap entry that may be a configuration. A List is searched too."""
    match document:
        case {"kind": "ConfigMap", "data": dict(data)}:
            for key, text in data.items():
                if isinstance(text, str) and _KIND in text:
                    yield f"{where}: data.{key}", text
        case {"kind": "List", "items": list(items)}:
            for index, item in enumerate(items):
                yield from _config_map_entries(f"{where}: items[{index}]", item)


def _key_of(name: str) -> str:
    """Return the key in the file for the name of a field."""
    return "enableHTTPS" if name == "enable_https" else camel_case(name)
