"""Recognizes a type that is almost one that Berth reads, such as `kind: pod`.

The loader accepts objects of unknown kinds. Without these checks it would take a misspelled Pod for one of them, and
the Pod's Node would seem emptier than it is.
"""

import re
from typing import Final

from berth_server.kube.memory.manifest_object import JSON
from berth_server.kube.scheme import Scheme
from berth_server.objects.followed import Api, Followed

_VALID_KIND: Final = re.compile(r"[A-Za-z][A-Za-z0-9-]*")


def may_need_type(scheme: Scheme, api_version: str, kind: str) -> bool:
    """Whether Berth reads objects or lists of this type, or the type may be a damaged spelling of such a type."""
    item_type = {"apiVersion": api_version, "kind": kind.removesuffix("List")}
    if scheme.is_needed(scheme.store_name(item_type)):
        return True
    if _is_start_of_list_kind(scheme, kind):
        return True
    return bool(fix_for_misspelled_type(scheme, item_type))


def _is_start_of_list_kind(scheme: Scheme, kind: str) -> bool:
    """Whether `kind` may be a list's kind in another case, or cut off by the end of the file, as `PodLi` is."""
    if kind in scheme.followed:
        return False
    list_kinds = ["List", *(f"{name}List" for name in scheme.followed)]
    return any(list_kind.lower().startswith(kind.lower()) for list_kind in list_kinds)


def fix_for_misspelled_type(scheme: Scheme, manifest: JSON) -> str:
    """Return the fix for an object whose type would make Berth lose or misread it, or "" if nothing is wrong.

    For `kind: pod`, the fix is "kind must be written Pod".
    """
    api_version = manifest.get("apiVersion") or ""
    exact_match = scheme.followed.get(scheme.store_name(manifest))
    if exact_match is not None:
        return _fix_for_version(exact_match, api_version)

    lowercase_kind = manifest["kind"].strip().lower()
    group, _, _version = api_version.rpartition("/")
    for followed in scheme.followed.values():
        if fix := _fix_towards(followed.api, lowercase_kind, group):
            return fix

    if not _VALID_KIND.fullmatch(manifest["kind"]):
        return "kind must consist of ASCII letters and digits"
    return ""


def _fix_for_version(followed: Followed, api_version: str) -> str:
    """Return the fix if a kind that Berth reads in several API versions is given in yet another one, or else ""."""
    _group, slash, version = api_version.partition("/")
    if not slash or not followed.older_versions or followed.reads(version):
        return ""
    known_versions = ", ".join((followed.api.version, *followed.older_versions))
    return f"Berth cannot read {api_version}; export the object in one of the versions {known_versions}"


def _fix_towards(api: Api, lowercase_kind: str, group: str) -> str:
    """Return the fix if this kind and group were probably meant to be those of `api`, or else ""."""
    if lowercase_kind not in (api.name.lower(), api.plural):
        return ""
    if group in ("", api.group):
        return f"kind must be written {api.name}"
    # A group with a dot may be another project's, and old clusters have served kinds in `extensions`.
    if "." in group or group == "extensions":
        return ""
    api_version = f"{api.group}/{api.version}" if api.group else api.version
    return f"apiVersion must be {api_version}"
