"""Parses the configuration file: profiles of plugins, kinds, groups, and defaults for the flags.

The file is first decoded into `Sections`, which has the layout of the YAML. `parse_config` then checks the sections
against each other, and returns the `Config` that the rest of the server reads.

Plugin names and arguments are validated later, when `app.wiring` builds the profiles.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from berth.manifests.schema import SchemaError, Text, convert
from berth_server.config.faults import ConfigError
from berth_server.config.groups import OFF, GroupsConfig
from berth_server.config.kinds import KUBE_SCHEDULER_LEASE, PodsConfig, RunMode, SchedulerName
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.queue import QueueConfig
from berth_server.config.reservations import ReservationsConfig
from berth_server.config.settings import FILE_SETTINGS
from berth_server.config.strict_yaml import load_yaml
from berth_server.config.values import Count
from berth_server.objects.frozen import Frozen

DEFAULT_PROFILE: Final = "default"
PLUGIN_GROUP: Final = "berth.plugins"
"""The entry-point group of the custom plugins."""
RENAMED: Final = {"certificates": "certificateUsers"}
"""Deprecated top-level keys, which still work, and their replacements."""
_NO_DEFAULT: Final = (
    "profiles: none is named default, so the built-in profile is used unless a call names another;"
    " rename one to default, or put `- name: default` first to keep this"
)


class PluginConfig(Frozen):
    """Overrides for one plugin of a profile."""

    name: str
    enabled: bool = True
    weight: int | None = None
    """The score weight, or None for the plugin's default."""
    arguments: Mapping[str, object] = msgspec.field(default_factory=dict)
    path: str = ""
    """The location of this entry in the file, for error messages."""
    filter: bool = True
    score: bool = True
    """`filter` and `score` each turn off one extension point of an enabled plugin."""
    arguments_path: str = ""
    """The location of the arguments, if it is not below `path`."""

    def path_of(self, argument: str) -> str:
        """Return the location of an argument in the file."""
        return f"{self.arguments_path or f'{self.path}.arguments'}.{argument}"


class ProfileConfig(Frozen):
    """A named set of plugin overrides. Plugins that it does not mention keep their defaults."""

    name: str
    plugins: tuple[PluginConfig, ...] = ()
    scheduler_names: tuple[str, ...] = ()
    """The Pods with one of these schedulerNames get this profile, unless a call names another."""
    preemption: bool = True
    """Whether the items of this profile may preempt."""
    unsupported: tuple[str, ...] = ()
    """The parts of a kube-scheduler profile that Berth cannot run. Each is a caveat in the answers about its Pods."""
    resize_preemption: bool = True
    """Whether its running Pods may preempt too, when their resize is deferred."""


class SchedulerImport(Frozen):
    """What Berth takes from a configuration file of kube-scheduler."""

    profiles: tuple[ProfileConfig, ...]
    lease: str
    warnings: tuple[str, ...] = ()
    settings: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Defaults for flags, by their keys in Berth's own file, which overrides them."""


class CertificateUser(Frozen):
    """The Kubernetes user that a name in a client certificate maps to."""

    user: Annotated[
        str, Meta(min_length=1, description="the name of a user, such as system:serviceaccount:team-a:planner")
    ]
    """The user whose RBAC rights apply."""
    groups: Annotated[tuple[Text, ...], Meta(description="a list of names")] = ()
    """That user's groups."""


class Config(Frozen):
    """The parsed configuration file."""

    profiles: tuple[ProfileConfig, ...] = (ProfileConfig(DEFAULT_PROFILE),)
    """Always includes a profile named `default`."""
    settings: Mapping[str, Any] = msgspec.field(default_factory=dict)
    """The file's defaults for flags, not yet validated."""
    pods: PodsConfig = msgspec.field(default_factory=PodsConfig)
    certificates: Mapping[str, CertificateUser] = msgspec.field(default_factory=dict)
    """The user for each name in a client certificate."""
    groups: GroupsConfig = msgspec.field(default_factory=GroupsConfig)
    warnings: tuple[str, ...] = ()
    """One line for each thing that is valid but deprecated or probably not meant."""
    run_mode: RunMode = "auto"
    queue: QueueConfig = msgspec.field(default_factory=QueueConfig)
    preemption: PreemptionConfig = msgspec.field(default_factory=PreemptionConfig)
    scheduler_lease: str = KUBE_SCHEDULER_LEASE
    """The Lease of kube-scheduler, as namespace/name."""
    reservations: ReservationsConfig = msgspec.field(default_factory=ReservationsConfig)


class _PluginEntry(Frozen):
    enabled: bool = True
    """Whether the plugin runs."""
    filter: bool = True
    """Whether its filter runs."""
    score: bool = True
    """Whether its score counts."""
    weight: Count | None = None
    """The weight of its score. Each plugin has its own default."""
    arguments: Mapping[str, Any] = msgspec.field(default_factory=dict)
    """The plugin's own settings."""


class _ProfileEntry(Frozen):
    name: Annotated[str, Meta(min_length=1, max_length=253, description="a string of 1 to 253 characters")]
    """The name by which a call selects the profile."""
    plugins: Mapping[str, _PluginEntry] = msgspec.field(default_factory=dict)
    scheduler_names: tuple[SchedulerName, ...] = ()
    """Pods with one of these schedulerNames get this profile."""
    preemption: bool = True
    """Whether its items may preempt, if `preemption.enabled` is set."""
    resize_preemption: bool = True
    """Whether its running Pods may preempt too, when their resize is deferred."""


class _RunsSection(Frozen):
    mode: RunMode = "auto"
    """`auto` schedules Runs whenever their API is served. With `schedule`, Berth is also not ready until then."""


class _KindsSection(Frozen):
    pod: PodsConfig = msgspec.field(default_factory=PodsConfig)
    run: _RunsSection = msgspec.field(default_factory=_RunsSection)


class Sections(Frozen):
    """The schema of the file, without the defaults for flags.

    To add a key, add a field to its section's class. Its docstring goes to docs/generated/configuration-keys.md.
    """

    profiles: tuple[_ProfileEntry, ...] = ()
    """The plugins, with their weights and arguments. `NAME` is that of a plugin."""
    kinds: _KindsSection = msgspec.field(default_factory=_KindsSection)
    """Whether Berth watches Pods and Runs, and whether it schedules them."""
    groups: GroupsConfig = msgspec.field(default_factory=GroupsConfig)
    """Which PodGroups of Kubernetes Berth watches, and what it does with a gang that it cannot keep whole."""
    queue: QueueConfig = msgspec.field(default_factory=QueueConfig)
    """Standing reservations, which keep freed capacity for items that have waited long."""
    preemption: PreemptionConfig = msgspec.field(default_factory=PreemptionConfig)
    """Whether Berth evicts, and its limits. Previews choose victims by these settings even if preemption is off."""
    reservations: ReservationsConfig = msgspec.field(default_factory=ReservationsConfig)
    """How much one authenticated caller may reserve, or wait for, without binding it."""
    certificate_users: Mapping[str, CertificateUser] = msgspec.field(default_factory=dict)
    """The Kubernetes user for each `NAME` in a client certificate."""


def parse_config(text: str, imported: SchedulerImport | None = None) -> Config:
    """Parse the text of a configuration file. Raises ConfigError with all errors and their paths in the file."""
    try:
        data = load_yaml(text)
    except ValueError as error:
        raise ConfigError([str(error)]) from error
    warnings = _rename_deprecated(data) if isinstance(data, dict) else []
    try:
        # FILE_SETTINGS has the keys that give defaults for flags. They are allowed here, and validated with the flags.
        sections = convert(data, Sections, other_keys=tuple(FILE_SETTINGS))
    except SchemaError as error:
        raise ConfigError(error.faults) from None
    if faults := list(_contradictions(sections)):
        raise ConfigError(faults)
    profiles = [_profile(entry, f"profiles[{index}]") for index, entry in enumerate(sections.profiles)]
    if all(profile.name != DEFAULT_PROFILE for profile in profiles):
        if profiles:
            warnings.append(_NO_DEFAULT)
        profiles.insert(0, ProfileConfig(DEFAULT_PROFILE))
    config = Config(
        profiles=tuple(profiles),
        settings={key: value for key, value in (data or {}).items() if key in FILE_SETTINGS and value is not None},
        pods=sections.kinds.pod,
        certificates=sections.certificate_users,
        groups=sections.groups,
        warnings=tuple(warnings),
        run_mode=sections.kinds.run.mode,
        queue=sections.queue,
        reservations=sections.reservations,
        preemption=sections.preemption,
    )
    if imported is None:
        return config
    # Look at the raw YAML, because only that shows whether the user has set `schedulerNames`.
    match data:
        case {"kinds": {"pod": {"schedulerNames": list()}}}:
            return _with_imported(config, imported, config.pods.scheduler_names)
        case _:
            return _with_imported(config, imported, own_names=())  # the default name may belong to another Berth


def _with_imported(config: Config, imported: SchedulerImport, own_names: tuple[str, ...]) -> Config:
    """Add kube-scheduler's profiles. In mode `schedule`, Berth schedules their names and `own_names`."""
    names = [name for profile in imported.profiles for name in profile.scheduler_names]
    # An imported profile is named like its scheduler name, so it can collide with either.
    taken = {own.name for own in config.profiles} - {DEFAULT_PROFILE}
    taken.update(name for own in config.profiles for name in own.scheduler_names)
    faults = [
        f"profiles: {name!r} has a profile in the file of --scheduler-config too; keep only one of the two"
        for name in names
        if name in taken
    ]
    if config.pods.mode == "off":
        faults.append("kinds.pod.mode: --scheduler-config is about Pods; set it to read or schedule")
    if config.pods.mode == "schedule" and (both := set(names) & set(config.pods.extended_schedulers)):
        faults.append(f"kinds.pod.extendedSchedulers: must not name {min(both)}, which Berth schedules")
    if faults:
        raise ConfigError(faults)
    pods = replace(config.pods, scheduler_names=tuple(dict.fromkeys((*own_names, *names))))
    return replace(
        config,
        profiles=config.profiles + imported.profiles,
        pods=pods,
        scheduler_lease=imported.lease,
        settings={**imported.settings, **config.settings},
    )


def _rename_deprecated(data: dict[Any, Any]) -> list[str]:
    """Rename the deprecated keys in place, and return a warning for each."""
    warnings = []
    for old, new in RENAMED.items():
        if old in data and new in data:
            raise ConfigError([f"{old}: is the deprecated name of {new}: set only that one"])
        if old in data:
            data[new] = data.pop(old)
            warnings.append(f"{old}: is deprecated: rename it to {new}")
    return warnings


def _contradictions(sections: Sections) -> Iterator[str]:
    """Yield an error for each pair of keys that are valid alone but not together."""
    names = [profile.name for profile in sections.profiles]
    for index, name in enumerate(names):
        if name in names[:index]:
            yield f"profiles[{index}].name: {name!r} is already the name of profiles[{names.index(name)}]"
    index_of: dict[str, int] = {}
    for index, profile in enumerate(sections.profiles):
        for name in profile.scheduler_names:
            first_index = index_of.setdefault(name, index)
            if first_index != index:
                yield f"profiles[{index}].schedulerNames: {name!r} already belongs to profiles[{first_index}]"
    pods = sections.kinds.pod
    groups = sections.groups
    if both := set(pods.scheduler_names) & set(pods.extended_schedulers):
        yield f"kinds.pod.extendedSchedulers: must not name {min(both)}, which is in schedulerNames"
    if pods.routing.enabled and not (pods.mode == "schedule" and pods.runtime_pods):
        yield "kinds.pod.routing: routed Pods would stay Pending: set mode to schedule, and runtimePods to true"
    if groups.pod_group == OFF and groups.composite_pod_group not in (None, OFF):
        yield "groups.compositePodGroup: must be off when podGroup is off: its members are in PodGroups"


def _profile(entry: _ProfileEntry, path: str) -> ProfileConfig:
    plugins = (
        PluginConfig(
            name,
            enabled=plugin.enabled,
            weight=plugin.weight,
            arguments=plugin.arguments,
            path=f"{path}.plugins.{name}",
            filter=plugin.filter,
            score=plugin.score,
        )
        for name, plugin in entry.plugins.items()
    )
    return ProfileConfig(
        entry.name, tuple(plugins), entry.scheduler_names, entry.preemption, resize_preemption=entry.resize_preemption
    )
