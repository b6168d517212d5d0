"""Keeps one copy of each object, although the files of a cluster may overlap.

For example, a user may give the output of `kubectl get pods -A` together with a newer export of one namespace.
"""

from collections.abc import Callable, Iterable

import msgspec
from msgspec import structs

from berth_server.kube.memory.manifest_object import ManifestObject
from berth_server.kube.scheme import Scheme
from berth_server.objects.resources import Resource, is_version

_Key = tuple[str, str, str]
"""The kind, namespace and name of an object."""


def merge_files(
    files: Iterable[list[ManifestObject]], scheme: Scheme, note: Callable[[str], None]
) -> list[ManifestObject]:
    """Keep one copy of each object: the one with the highest resourceVersion, or else the last one.

    `note` gets one line if the copies of any object differ. Raises ManifestError if one file has a name twice.
    """
    kept: dict[_Key, ManifestObject] = {}
    differing_keys: dict[_Key, None] = {}  # an ordered set
    for file in files:
        in_this_file: dict[_Key, ManifestObject] = {}
        for manifest in file:
            key = manifest.kind, manifest.namespace, manifest.name
            first_in_file = in_this_file.setdefault(key, manifest)
            if first_in_file is not manifest:
                _check_repetition_in_file(manifest, first_in_file, scheme)

            earlier_copy = kept.setdefault(key, manifest)
            if earlier_copy is manifest:
                continue  # this is the first copy in any file
            if not _is_older(manifest, than=earlier_copy):
                kept[key] = manifest
            if not _are_alike(manifest, earlier_copy, scheme):
                differing_keys[key] = None

    if differing_keys:
        note(_describe_differences([kept[key] for key in differing_keys]))
    return list(kept.values())


def _check_repetition_in_file(manifest: ManifestObject, first: ManifestObject, scheme: Scheme) -> None:
    """Two objects of one name in one file are an error, unless their UID shows that a program listed one twice."""
    is_listed_twice = manifest.uid and manifest.uid == first.uid
    if scheme.is_needed(manifest.kind) and not is_listed_twice:
        raise manifest.fault(f"the same object is in {first.location}")


def _is_older(manifest: ManifestObject, *, than: ManifestObject) -> bool:
    if not is_version(manifest.version) or not is_version(than.version):
        return False
    return int(manifest.version) < int(than.version)


def _are_alike(first: ManifestObject, second: ManifestObject, scheme: Scheme) -> bool:
    """Whether two copies of an object agree in all that Berth reads, apart from UID, version and creation time."""
    if first.kind not in scheme.decoder or first.raw == second.raw:
        return True
    try:
        return _comparable_content(first, scheme) == _comparable_content(second, scheme)
    except msgspec.DecodeError:  # a number is out of range
        return False


def _comparable_content(manifest: ManifestObject, scheme: Scheme) -> Resource:
    # Some fields of the struct stay JSON. Sorting the keys removes the differences of layout between files.
    canonical_json = msgspec.json.encode(manifest.whole(), order="sorted")
    resource = scheme.decoder.decode(manifest.kind, canonical_json)
    metadata = structs.replace(resource.metadata, resource_version="", uid="", creation_timestamp=None)
    return structs.replace(resource, metadata=metadata)


def _describe_differences(kept_copies: list[ManifestObject]) -> str:
    example, *others = kept_copies
    more = f" (and {len(others):,} more like it)" if others else ""
    return f"{example.title} is given in different versions{more}; using that of {example.location}"
