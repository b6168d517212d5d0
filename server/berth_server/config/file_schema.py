"""The layout of Berth's configuration file. Each class is a section of the YAML, and each field is a key.

The docstrings of the fields become the reference of the configuration. `Sections`, at the end, is the top level.
"""

from collections.abc import Mapping
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from berth_server.config.file import CertificateUser
from berth_server.config.groups import GroupsConfig
from berth_server.config.kinds import PodsConfig, RunMode, SchedulerName
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.queue import QueueConfig
from berth_server.config.reservations import ReservationsConfig
from berth_server.config.values import Count
from berth_server.objects.frozen import Frozen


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


class ProfileEntry(Frozen):
    """An entry of `profiles`."""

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

    profiles: tuple[ProfileEntry, ...] = ()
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
