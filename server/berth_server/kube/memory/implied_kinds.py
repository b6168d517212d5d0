"""Infers the kind of objects that do not state it.

Older support bundles and older versions of `kubectl cluster-info dump` omit `kind`. Only the path of the file, or a
link in the list, then says what the objects are.
"""

import re
from pathlib import PurePath, PurePosixPath
from typing import Any, Final

from berth.manifests.sources import File
from berth_server.kube.memory.manifest_object import JSON
from berth_server.kube.scheme import Scheme
from berth_server.objects.reports import CORE_EVENTS

_BUNDLE_FOLDER: Final = "cluster-resources"
_SHORT_NAMES: Final = {"pvs": "persistentvolumes", "pvcs": "persistentvolumeclaims", "resourcequota": "resourcequotas"}
"""Names of files and folders in a support bundle that differ from the resource's plural."""


def type_implied_by_path(file: File, scheme: Scheme) -> JSON:
    """Return `{"kind": KIND}` for a file in a support bundle whose path implies a kind. Otherwise return {}.

    Such a path ends as `cluster-resources/nodes.json` or `cluster-resources/pods/NAMESPACE.json` does.
    """
    _, bundle_folder, path_in_folder = f"/{file.name}".rpartition(f"/{_BUNDLE_FOLDER}/")
    if not bundle_folder or path_in_folder.count("/") > 1:
        return {}
    plural, *_ = re.split(r"[/.]", path_in_folder)
    kind = _kind_of_plural(plural, scheme)
    return {"kind": kind} if kind else {}


def with_list_kind(document: Any, file: File, scheme: Scheme) -> Any:
    """Add `kind` to a list that lacks it, if its link or its file names the kind. Return other documents unchanged."""
    match document:
        case {"kind": _}:
            return document
        case {"items": _, "metadata": {"selfLink": str(link)}}:
            kind = _kind_of_link(link, scheme)
            if not kind:
                return {"kind": "List", "items": []}  # Berth does not need the items
            return {**document, "kind": f"{kind}List"}
        case {"items": _}:
            plural, _, _extension = PurePath(file.name).name.partition(".")
            if kind := _kind_of_plural(plural, scheme):
                return {**document, "kind": f"{kind}List"}
    return document


def _kind_of_link(link: str, scheme: Scheme) -> str:
    """Return the kind for /apis/GROUP/VERSION/PLURAL or /api/v1/PLURAL, or "" if Berth reads no such resource."""
    path = PurePosixPath(link)
    kind = _kind_of_plural(path.name, scheme)
    if not kind:
        return ""
    # Old clusters served some workloads in the group `extensions`.
    known_groups = (scheme.api(kind).group, "extensions")
    return kind if _api_group_of(path) in known_groups else ""


def _api_group_of(link: PurePosixPath) -> str:
    match link.parts:
        case (_, "apis", group, *_):
            return group
    return ""  # the core group


def _kind_of_plural(name: str, scheme: Scheme) -> str:
    """Return the kind for a name such as `pods` or `pvcs`, or "" if Berth reads no such resource."""
    joined_name = name.replace("-", "")
    plural = _SHORT_NAMES.get(joined_name, joined_name)
    if plural == CORE_EVENTS.plural:
        return CORE_EVENTS.name
    for followed in scheme.followed.values():
        if followed.api.plural == plural:
            return followed.api.name
    return ""
