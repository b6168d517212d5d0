"""Describes the step from one manifest to the next as a patch, as client-side apply does. The API server merges it.

Here `old` is the previous manifest, `new` the next manifest, and `live` the object as the cluster has it. A field that
only `old` has becomes a null in the patch, which deletes the field. A field that only `live` has, such as an annotation
from a controller, is not in the patch and so stays. `dry_run` sends the patches.
"""

from typing import Any

JSON = dict[str, Any]


class NullEntryError(Exception):
    """A list of the old manifest cannot be merged by key, because it has a null. The message is the list's name."""


def merge_patch(old: JSON, new: JSON) -> JSON:
    """Return the JSON merge patch that turns `old` into `new`. Custom resources accept no strategic merge patch."""
    # Start with a null for each field that is gone.
    patch: JSON = dict.fromkeys(old.keys() - new.keys())
    for key, value in new.items():
        before = old.get(key)
        if value != before:
            patch[key] = merge_patch(before, value) if isinstance(before, dict) and isinstance(value, dict) else value
    return patch


class StrategicPatcher:
    """Sets all that the new manifest has, and deletes what only the old manifest had, like CreateThreeWayMergePatch."""

    def __init__(self, schemas: JSON) -> None:
        """`schemas` come from the API server's OpenAPI document. They say which lists are merged, and by which key."""
        self._schemas = schemas

    def patch(self, old: JSON, new: JSON, live: JSON) -> JSON:
        """Return the strategic merge patch of an object. Raises NullEntryError."""
        # The names of schemas end in the kind, such as io.k8s.api.apps.v1.Deployment.
        root = next((name for name in self._schemas if name.endswith(f".{new['kind']}")), "")
        patch: JSON = self._of_value(old, new, live, {"$ref": root})
        return patch

    def _of_value(self, old: Any, new: Any, live: Any, field: JSON) -> Any:
        """Return the patch for one value. `field` is the OpenAPI schema of that value."""
        if not (isinstance(new, dict) and isinstance(live, dict)):
            return new
        old = old if isinstance(old, dict) else {}
        patch: JSON = dict.fromkeys(old.keys() - new.keys())
        for name, value in new.items():
            schema = self._properties(field).get(name, {})
            merge_key = schema.get("x-kubernetes-patch-merge-key")
            # A list is merged entry by entry only if the live object has entries, and each new entry has the key.
            if (
                merge_key
                and live.get(name)
                and isinstance(value, list)
                and all(_has(entry, merge_key) for entry in value)
            ):
                if None in (old.get(name) or ()):
                    raise NullEntryError(name)
                patch[name] = self._of_list(old.get(name) or [], value, live[name], schema, merge_key)
                patch[f"$setElementOrder/{name}"] = [{merge_key: entry[merge_key]} for entry in value]
            else:
                patch[name] = self._of_value(old.get(name), value, live.get(name), schema)
        # `$retainKeys` clears the fields that it does not list, such as `rollingUpdate` when a Deployment's strategy
        # changes to Recreate.
        stated = [name for name, value in new.items() if value is not None]
        if stated and "retainKeys" in field.get("x-kubernetes-patch-strategy", ""):
            patch["$retainKeys"] = stated
        return patch

    def _of_list(self, old: list[JSON], new: list[JSON], live: list[JSON], field: JSON, key: str) -> list[JSON]:
        """Return the patch for a list whose entries are merged by `key`, as containers are by `name`."""
        names = [entry[key] for entry in new]
        patches = []
        for entry in new:
            # Two entries may share a key, as port 53 does for TCP and UDP. A patch would merge them into one,
            # so such an entry is left out unless it has changed.
            if names.count(entry[key]) == 1 or entry not in old:
                old_entry = _entry_with(old, key, entry[key])
                live_entry = _entry_with(live, key, entry[key])
                patches.append(self._of_value(old_entry, entry, live_entry, field))
        return patches + [{key: entry.get(key), "$patch": "delete"} for entry in old if entry.get(key) not in names]

    def _properties(self, field: JSON) -> JSON:
        """Return the schemas of the fields of an object, or of a list's entries, by name. Empty if they are unknown."""
        # The schema refers to its type as `$ref`, or as `allOf: [{$ref}]`. For a list, that is below `items`.
        element = field.get("items", field)
        reference = element.get("allOf", [element])[0].get("$ref", "")
        properties: JSON = self._schemas.get(reference.rpartition("/")[2], {}).get("properties", {})
        return properties


def _entry_with(entries: list[JSON], key: str, value: Any) -> JSON | None:
    return next((entry for entry in entries if entry.get(key) == value), None)


def _has(entry: Any, key: str) -> bool:
    return isinstance(entry, dict) and key in entry
