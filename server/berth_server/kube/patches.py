"""Describes the step from one manifest to the next as a patch, as client-side apply does. The API server merges it."""

from typing import Any

JSON = dict[str, Any]


class NullEntryError(Exception):
    """A list of the old manifest cannot be merged by key, because it has a null. The message is the list's name."""


def merge_patch(old: JSON, new: JSON) -> JSON:
    """Return a JSON merge patch of what differs."""
    patch: JSON = dict.fromkeys(old.keys() - new.keys())
    for key, value in new.items():
        before = old.get(key)
        if value != before:
            patch[key] = merge_patch(before, value) if isinstance(before, dict) and isinstance(value, dict) else value
    return patch


class StrategicPatcher:
    """Sets all that the new manifest has, and deletes what only the old one had, like CreateThreeWayMergePatch."""

    def __init__(self, schemas: JSON) -> None:
        """`schemas` are those of the API server's OpenAPI document. They say which lists are merged, and by what."""
        self._schemas = schemas

    def patch(self, old: JSON, new: JSON, live: JSON) -> JSON:
        """Return the strategic merge patch of an object. Raises NullEntryError."""
        root = next((name for name in self._schemas if name.endswith(f".{new['kind']}")), "")
        patch: JSON = self._of_value(old, new, live, {"$ref": root})
        return patch

    def _of_value(self, old: Any, new: Any, live: Any, field: JSON) -> Any:
        if not (isinstance(new, dict) and isinstance(live, dict)):
            return new
        old = old if isinstance(old, dict) else {}
        patch: JSON = dict.fromkeys(old.keys() - new.keys())
        for name, value in new.items():
            inner = self._properties(field).get(name, {})
            key = inner.get("x-kubernetes-patch-merge-key")
            if key and live.get(name) and isinstance(value, list) and all(_has(entry, key) for entry in value):
                if None in (old.get(name) or ()):
                    raise NullEntryError(name)
                patch[name] = self._of_list(old.get(name) or [], value, live[name], inner, key)
                patch[f"$setElementOrder/{name}"] = [{key: entry[key]} for entry in value]
            else:
                patch[name] = self._of_value(old.get(name), value, live.get(name), inner)
        stated = [name for name, value in new.items() if value is not None]
        if stated and "retainKeys" in field.get("x-kubernetes-patch-strategy", ""):
            patch["$retainKeys"] = stated
        return patch

    def _of_list(self, old: list[JSON], new: list[JSON], live: list[JSON], field: JSON, key: str) -> list[JSON]:
        names = [entry[key] for entry in new]
        patches = []
        for entry in new:
            # Two entries may share a key, as port 53 does for TCP and UDP. A patch would merge them into one.
            if names.count(entry[key]) == 1 or entry not in old:
                before, now = (next((one for one in side if one.get(key) == entry[key]), None) for side in (old, live))
                patches.append(self._of_value(before, entry, now, field))
        return patches + [{key: entry.get(key), "$patch": "delete"} for entry in old if entry.get(key) not in names]

    def _properties(self, field: JSON) -> JSON:
        element = field.get("items", field)
        reference = element.get("allOf", [element])[0].get("$ref", "")
        properties: JSON = self._schemas.get(reference.rpartition("/")[2], {}).get("properties", {})
        return properties


def _has(entry: Any, key: str) -> bool:
    return isinstance(entry, dict) and key in entry
