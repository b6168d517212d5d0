"""The response of GetServerInfo as plain values, without protobuf."""

from collections.abc import Mapping, Sequence
from datetime import datetime

from berth_server.objects.followed import Absence
from berth_server.objects.frozen import Frozen


class PluginInfo(Frozen):
    """One plugin of a profile. `weight` is 0 if the plugin does not score."""

    name: str
    weight: int
    arguments: Mapping[str, str]


class ProfileInfo(Frozen):
    """A scheduling profile, with its plugins in the order in which they run."""

    name: str
    plugins: Sequence[PluginInfo]


class ViewInfo(Frozen):
    """The state of the server's view of one kind."""

    kind: str
    objects: int
    version: int
    age: float
    """The seconds since the view was last known to be up to date."""
    undecodable: int
    """The number of objects that currently cannot be decoded."""
    absent: Absence | None = None
    """Why the kind could not be listed and is treated as empty. None if it could be listed."""
    limitation: str = ""
    """What Berth cannot do because it has no permission to list the kind."""


class ClusterInfo(Frozen):
    """The cluster that the server answers about. `api_server` is empty for files."""

    name: str = ""
    api_server: str = ""
    uid: str = ""


class ServerInfo(Frozen):
    """The version, role and state of the replica that answered."""

    version: str
    instance: str
    leader: bool
    synced: bool
    generation: int
    views: Sequence[ViewInfo]
    profiles: Sequence[ProfileInfo]
    counts: Mapping[str, int]
    """Numbers by name, such as `candidates` and `reservations`."""
    brake: str = ""
    """Why the driver has stopped taking items, or empty if it has not."""
    as_of: datetime | None = None
    """For a cluster from files, the time at which the cluster is evaluated."""
    cluster: ClusterInfo | None = None
    revision: str = ""
    """The commit of the server's build, or empty if it is not known."""
