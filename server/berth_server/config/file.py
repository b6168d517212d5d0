"""Parses the configuration file: profiles of plugins, kinds, groups, and defaults for the flags.

Plugin names and arguments are validated later, when `app.wiring` builds the profiles.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any, Final

from berth.durations import parse_duration
from berth_server.config.faults import ConfigError
from berth_server.config.groups import OFF, PARTIAL_TIMEOUT, VERSIONS, GroupsConfig
from berth_server.config.kinds import MAX_NAME, MAX_NAMES, MODES, RUN_MODES, PodsConfig, RunMode, mode_of, names_of
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.queue import QueueConfig
from berth_server.config.settings import FILE_SETTINGS
from berth_server.config.strict_yaml import load_yaml

DEFAULT_PROFILE: Final = "default"
MAX_WEIGHT: Final = 1_000_000
_MAX_NAME: Final = 253
_MAX_RESERVATIONS: Final = 64
RENAMED: Final = {"certificates": "certificateUsers"}
"""Deprecated top-level keys, which still work, and their replacements."""
_SECTIONS: Final = ("profiles", "kinds", "groups", "queue", "preemption", "certificateUsers")
_OF_PREEMPTION: Final = (
    "enabled",
    "hardBudgets",
    "minRunTime",
    "runs",
    "terminationTimeout",
    "maxRepeats",
    "repeatPause",
    "evictionsPerMinute",
)
_NO_DEFAULT: Final = (
    "profiles: none is named default, so the built-in profile is used unless a call names another;"
    " rename one to default, or put `- name: default` first to keep this"
)
_MAX_COUNT: Final = 1_000_000
_OF_PODS: Final = ("mode", "schedulerNames", "runtimePods", "extendedSchedulers", "allocateDevices")


@dataclass(frozen=True, slots=True)
class PluginConfig:
    """Overrides for one plugin of a profile."""

    name: str
    enabled: bool = True
    weight: int | None = None
    """The score weight, or None for the plugin's default."""
    arguments: Mapping[str, object] = field(default_factory=dict)
    path: str = ""
    """The location of this entry in the file, for error messages."""


@dataclass(frozen=True, slots=True)
class ProfileConfig:
    """A named set of plugin overrides. Plugins that it does not mention keep their defaults."""

    name: str
    plugins: tuple[PluginConfig, ...] = ()


@dataclass(frozen=True, slots=True)
class CertificateUser:
    """The Kubernetes user that a name in a client certificate maps to."""

    user: str
    groups: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Config:
    """The parsed configuration file."""

    profiles: tuple[ProfileConfig, ...] = (ProfileConfig(DEFAULT_PROFILE),)
    """Always includes a profile named `default`."""
    settings: Mapping[str, Any] = field(default_factory=dict)
    """The file's defaults for flags, not yet validated."""
    pods: PodsConfig = field(default_factory=PodsConfig)
    certificates: Mapping[str, CertificateUser] = field(default_factory=dict)
    """The user for each name in a client certificate."""
    groups: GroupsConfig = field(default_factory=GroupsConfig)
    warnings: tuple[str, ...] = ()
    """One line for each thing that is valid but deprecated or probably not meant."""
    run_mode: RunMode = "auto"
    queue: QueueConfig = field(default_factory=QueueConfig)
    preemption: PreemptionConfig = field(default_factory=PreemptionConfig)


def parse_config(text: str) -> Config:
    """Parse the text of a configuration file. Raises ConfigError with all errors and their paths in the file."""
    try:
        data = load_yaml(text)
    except ValueError as error:
        raise ConfigError([str(error)]) from error
    reader = _Reader()
    config = reader.config({} if data is None else data)
    if reader.faults:
        raise ConfigError(reader.faults)
    return config


class _Reader:
    """Converts parsed YAML to a Config and collects errors. The result is valid only if `faults` is empty."""

    def __init__(self) -> None:
        self.faults: list[str] = []

    def config(self, data: Any) -> Config:
        given = self._object(data, "")
        renamed = {old: new for old, new in RENAMED.items() if old in given}
        for old, new in renamed.items():
            if new in given:
                self._fault(old, f"is the deprecated name of {new}: set only that one")
        current = {renamed.get(key, key): value for key, value in given.items()}
        fields = self._fields(current, "", (*_SECTIONS, *FILE_SETTINGS))
        settings = MappingProxyType({key: fields[key] for key in FILE_SETTINGS if fields.get(key) is not None})
        profiles = self._profiles(fields.get("profiles"))
        warnings = [f"{old}: is deprecated: rename it to {new}" for old, new in renamed.items()]
        if all(profile.name != DEFAULT_PROFILE for profile in profiles):
            warnings += [_NO_DEFAULT] if profiles else []
            profiles = (ProfileConfig(DEFAULT_PROFILE), *profiles)
        certificates = self._certificates(self._object(fields.get("certificateUsers"), "certificateUsers"))
        kinds = self._fields(fields.get("kinds"), "kinds", ("pod", "run"))
        run_mode = self._fields(kinds.get("run"), "kinds.run", ("mode",)).get("mode", "auto")
        if run_mode not in RUN_MODES:
            self._fault("kinds.run.mode", f"must be {', '.join(RUN_MODES)}")
        pods, groups = self._pods(kinds.get("pod")), self._groups(fields.get("groups"))
        queue, preemption = self._queue(fields.get("queue")), self._preemption(fields.get("preemption"))
        return Config(profiles, settings, pods, certificates, groups, tuple(warnings), run_mode, queue, preemption)

    def _preemption(self, data: Any) -> PreemptionConfig:
        fields, default = self._fields(data, "preemption", _OF_PREEMPTION), PreemptionConfig()

        def switch(key: str) -> bool:
            if not isinstance(fields.get(key, False), bool):
                self._fault(f"preemption.{key}", "must be true or false")
            return fields.get(key) is True

        def count(key: str, unset: int) -> int:
            value = fields.get(key, unset)
            if type(value) is int and 1 <= value <= _MAX_COUNT:
                return value
            self._fault(f"preemption.{key}", f"must be an integer, 1 to {_MAX_COUNT}")
            return unset

        def duration(key: str, unset: float, zero: str = "") -> float:
            return self._duration(fields.get(key), f"preemption.{key}", unset, zero)

        return PreemptionConfig(
            enabled=switch("enabled") if "enabled" in fields else None,
            hard_budgets=switch("hardBudgets"),
            min_run_time=duration("minRunTime", default.min_run_time, "no protection"),
            runs=switch("runs"),
            termination_timeout=duration("terminationTimeout", default.termination_timeout),
            max_repeats=count("maxRepeats", default.max_repeats),
            repeat_pause=duration("repeatPause", default.repeat_pause),
            evictions_per_minute=count("evictionsPerMinute", default.evictions_per_minute),
        )

    def _queue(self, data: Any) -> QueueConfig:
        fields, default = self._fields(data, "queue", ("reserveAfter", "maxReservations", "giveUpAfter")), QueueConfig()
        after = self._duration(fields.get("reserveAfter"), "queue.reserveAfter", default.reserve_after, "never")
        give_up = self._duration(fields.get("giveUpAfter"), "queue.giveUpAfter", default.give_up_after, "")
        most = fields.get("maxReservations", default.max_reservations)
        if type(most) is not int or not 1 <= most <= _MAX_RESERVATIONS:
            self._fault("queue.maxReservations", f"must be an integer, 1 to {_MAX_RESERVATIONS}")
        return QueueConfig(after, most, give_up)

    def _certificates(self, data: dict[str, Any]) -> Mapping[str, CertificateUser]:
        found: dict[str, CertificateUser] = {}
        for name, raw in data.items():
            path = f"certificateUsers.{name}"
            fields = self._fields(raw, path, ("user", "groups"))
            user, groups = fields.get("user"), fields.get("groups") or []
            if not isinstance(user, str) or not user:
                self._fault(f"{path}.user", "must be the name of a user, such as system:serviceaccount:team-a:planner")
            elif not isinstance(groups, list) or not all(isinstance(each, str) and each for each in groups):
                self._fault(f"{path}.groups", "must be a list of names")
            else:
                found[name] = CertificateUser(user, tuple(groups))
        return found

    def _groups(self, data: Any) -> GroupsConfig:
        fields = self._fields(data, "groups", (*VERSIONS, "partialTimeout"))
        timeout = self._duration(
            fields.pop("partialTimeout", None), "groups.partialTimeout", PARTIAL_TIMEOUT, "no timeout"
        )
        for name, version in fields.items():
            known = VERSIONS.get(name)
            if known is not None and version not in known:
                self._fault(f"groups.{name}", f"must be {', '.join(known)}")
        if fields.get("compositePodGroup", OFF) != OFF and fields.get("podGroup", "") == OFF:
            self._fault("groups.compositePodGroup", "must be off when podGroup is off: its members are in PodGroups")
        return GroupsConfig(fields.get("podGroup"), fields.get("compositePodGroup"), timeout)

    def _duration(self, raw: Any, path: str, default: float, zero: str) -> float:
        """`zero` says what 0 means, or is empty if 0 is not allowed."""
        if raw is None:
            return default
        seconds = parse_duration(str(raw))
        if seconds is None or seconds < 0 or not (seconds or zero):
            self._fault(path, "must be a duration such as 5m" + (f", or 0 for {zero}" if zero else ""))
            return default
        return seconds

    def _pods(self, data: Any) -> PodsConfig:
        fields = self._fields(data, "kinds.pod", _OF_PODS)
        found = PodsConfig()
        if "mode" in fields and (mode := mode_of(fields["mode"])) is None:
            self._fault("kinds.pod.mode", f"must be {', '.join(MODES)}")
        elif "mode" in fields:
            found = replace(found, mode=mode)
        ours = self._scheduler_names(fields, "schedulerNames") or found.scheduler_names
        extended = self._scheduler_names(fields, "extendedSchedulers")
        if both := set(ours) & set(extended):
            self._fault("kinds.pod.extendedSchedulers", f"must not name {min(both)}, which is in schedulerNames")
        for key in ("runtimePods", "allocateDevices"):
            if not isinstance(fields.get(key, False), bool):
                self._fault(f"kinds.pod.{key}", "must be true or false")
        return replace(
            found,
            scheduler_names=ours,
            runtime_pods=fields.get("runtimePods") is True,
            extended_schedulers=extended,
            allocate_devices=fields.get("allocateDevices") is True,
        )

    def _scheduler_names(self, fields: Mapping[str, Any], key: str) -> tuple[str, ...]:
        names = names_of(fields[key]) if key in fields else ()
        if names is None:
            self._fault(f"kinds.pod.{key}", f"must be a list of 1 to {MAX_NAMES} names of 1 to {MAX_NAME} characters")
        return names or ()

    def _profiles(self, data: Any) -> tuple[ProfileConfig, ...]:
        if data is None:
            return ()
        if not isinstance(data, list):
            self._fault("profiles", "must be a list")
            return ()
        profiles = tuple(self._profile(each, f"profiles[{index}]") for index, each in enumerate(data))
        names = [profile.name for profile in profiles]
        for index, name in enumerate(names):
            if name in names[:index]:
                self._fault(f"profiles[{index}].name", f"{name!r} is already the name of profiles[{names.index(name)}]")
        return profiles

    def _profile(self, data: Any, path: str) -> ProfileConfig:
        fields = self._fields(data, path, ("name", "plugins"))
        name = fields.get("name")
        if not isinstance(name, str) or not 0 < len(name) <= _MAX_NAME:
            self._fault(f"{path}.name", f"must be a string of 1 to {_MAX_NAME} characters")
            name = path  # a unique placeholder
        plugins = self._object(fields.get("plugins"), f"{path}.plugins")
        return ProfileConfig(
            name, tuple(self._plugin(name, each, f"{path}.plugins.{name}") for name, each in plugins.items())
        )

    def _plugin(self, name: str, data: Any, path: str) -> PluginConfig:
        fields = self._fields(data, path, ("enabled", "weight", "arguments"))
        enabled = fields.get("enabled", True)
        if not isinstance(enabled, bool):
            self._fault(f"{path}.enabled", "must be true or false")
        weight = fields.get("weight")
        # In Python, bool is a subclass of int.
        if weight is not None and (not isinstance(weight, int) or isinstance(weight, bool)):
            self._fault(f"{path}.weight", f"must be an integer, 1 to {MAX_WEIGHT}")
        elif weight is not None and not 1 <= weight <= MAX_WEIGHT:
            self._fault(f"{path}.weight", f"must be 1 to {MAX_WEIGHT}")
        arguments = self._object(fields.get("arguments"), f"{path}.arguments")
        return PluginConfig(name, enabled is not False, weight, MappingProxyType(arguments), path)

    def _fields(self, data: Any, path: str, known: Sequence[str]) -> dict[str, Any]:
        fields = self._object(data, path)
        for key in fields:
            if key not in known:
                self._fault(f"{path}.{key}" if path else key, f"is not known; known are {', '.join(known)}")
        return fields

    def _object(self, data: Any, path: str) -> dict[str, Any]:
        if data is None:
            return {}
        if not isinstance(data, dict) or not all(isinstance(key, str) for key in data):
            self._fault(path or "the file", "must be an object with names as keys")
            return {}
        return data

    def _fault(self, path: str, sentence: str) -> None:
        self.faults.append(f"{path}: {sentence}")
