"""Tells the plugins that Berth cannot know the objects of a resource, or gets them through an older API.

Plugins see only the state, in which "the cluster has no ResourceSlices" would look like "Berth may not list them". So
each such fact is stored as a *marker*: a related object that exists while the fact holds. A resource can have three:

- FORBIDDEN: objects may exist that the state lacks. The marker's value says why.
- OLDER_API: the cluster is too old to serve the resource as Berth declares it.
- NOT_SERVED: the resource is another project's PodGroup, and the cluster does not have that API.
"""

from berth_server.objects.candidate import PoolKey
from berth_server.objects.followed import Absence, OlderApi
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.related import FORBIDDEN, FROM_FILES, NOT_SERVED, OLDER_API, UNDECODABLE, Related
from berth_server.state.cluster import ClusterState


def mark_absence(
    state: ClusterState, item_kind: str, resource: str, absent: Absence | None, older: OlderApi | None = None
) -> None:
    """Record in the state whether `resource` is absent, or served by an older API, for the items of `item_kind`."""
    are_objects_unknown = absent is not None and absent.hides_objects
    _set_marker(state, _marker(item_kind, resource, FORBIDDEN, _why_unknown(absent)), applies=are_objects_unknown)

    _set_marker(state, _marker(item_kind, resource, OLDER_API, older), applies=older is not None)

    # FOREIGN_KINDS are the PodGroups of other projects, such as Volcano.
    is_project_missing = absent is Absence.NOT_SERVED and resource in FOREIGN_KINDS
    _set_marker(state, _marker(item_kind, resource, NOT_SERVED, None), applies=is_project_missing)


def mark_as_files(state: ClusterState, item_kinds: list[str]) -> None:
    """Record that the cluster comes from files."""
    for item_kind in item_kinds:
        state.put_related(_marker(item_kind, "", FROM_FILES, value=True))


def _why_unknown(absent: Absence | None) -> object:
    """Return the value of the marker FORBIDDEN. That marker stands for any reason why existing objects are unknown."""
    if absent is Absence.UNAVAILABLE:
        return True  # the list fails or hangs
    if absent is Absence.UNDECODABLE:
        return UNDECODABLE
    return None  # Berth lacks the right to list


def _marker(item_kind: str, resource: str, fact: str, value: object) -> Related:
    pool = PoolKey(item_kind, namespace="", name="")
    return Related(pool, kind=fact, namespace="", name=resource, uid="", version=0, value=value)


def _set_marker(state: ClusterState, marker: Related, *, applies: bool) -> None:
    if applies:
        state.put_related(marker)
    else:
        state.remove_related(marker.key)
