"""The parsed configuration file, as the rest of the server reads it: profiles of plugins, kinds, groups and more.

`file_schema` has the layout of the YAML, and `file_parser` turns that into the `Config` here.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from berth.manifests.schema import Text
from berth_server.config.groups import GroupsConfig
from berth_server.config.kinds import KUBE_SCHEDULER_LEASE, PodsConfig, RunMode
from berth_server.config.preemption import PreemptionConfig
from berth_server.config.queue import QueueConfig
from berth_server.config.reservations import ReservationsConfig
from berth_server.objects.frozen import Frozen

DEFAULT_PROFILE: Final = "default"
PLUGIN_GROUP: Final = "berth.plugins"
"""The entry-point group of the custom plugins."""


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
        arguments_path = self.arguments_path or f"{self.path}.arguments"
        return f"{arguments_path}.{argument}"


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
