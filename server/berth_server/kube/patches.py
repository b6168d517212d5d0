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
    patch = _nulls_for_removed_fields(old, new)
    for key, new_value in new.items():
        old_value = old.get(key)
        if new_value == old_value:
            continue
        if isinstance(old_value, dict) and isinstance(new_value, dict):
            patch[key] = merge_patch(old_value, new_value)
        else:
            patch[key] = new_value
    return patch


class StrategicPatcher:
    """Sets all that the new manifest has, and deletes what only the old manifest had, like CreateThreeWayMergePatch."""

    def __init__(self, schemas: JSON) -> None:
        """`schemas` come from the API server's OpenAPI document. They say which lists are merged, and by which key."""
        self._schemas = schemas

    def patch(self, old: JSON, new: JSON, live: JSON) -> JSON:
        """Return the strategic merge patch of an object. Raises NullEntryError."""
        schema = {"$ref": self._schema_name_of(new["kind"])}
        patch: JSON = self._patch_value(old, new, live, schema)
        return patch

    def _schema_name_of(self, kind: str) -> str:
        """Return a name such as io.k8s.api.apps.v1.Deployment, or an empty string if the kind has no schema."""
        for name in self._schemas:
            if name.endswith(f".{kind}"):
                return name
        return ""

    def _patch_value(self, old: Any, new: Any, live: Any, schema: JSON) -> Any:
        """Return the patch for one value. Only a map that the live object also has is patched field by field."""
        if not (isinstance(new, dict) and isinstance(live, dict)):
            return new
        old_fields = old if isinstance(old, dict) else {}
        return self._patch_map(old_fields, new, live, schema)

    def _patch_map(self, old: JSON, new: JSON, live: JSON, schema: JSON) -> JSON:
        patch = _nulls_for_removed_fields(old, new)
        for name, new_value in new.items():
            field_schema = self._field_schemas(schema).get(name, {})
            merge_key = field_schema.get("x-kubernetes-patch-merge-key")
            live_value = live.get(name)
            if merge_key and _can_merge_by_key(new_value, live_value, merge_key):
                old_entries = _old_list(old, name)
                patch[name] = self._patch_list(old_entries, new_value, live[name], field_schema, merge_key)
                patch[f"$setElementOrder/{name}"] = [{merge_key: entry[merge_key]} for entry in new_value]
            else:
                patch[name] = self._patch_value(old.get(name), new_value, live_value, field_schema)

        # `$retainKeys` clears the fields that it does not list, such as `rollingUpdate` when a Deployment's strategy
        # changes to Recreate.
        set_fields = [name for name, value in new.items() if value is not None]
        if set_fields and "retainKeys" in schema.get("x-kubernetes-patch-strategy", ""):
            patch["$retainKeys"] = set_fields
        return patch

    def _patch_list(self, old: list[JSON], new: list[JSON], live: list[JSON], schema: JSON, key: str) -> list[JSON]:
        """Return the patch for a list whose entries are merged by `key`, as containers are by `name`."""
        new_ids = [entry[key] for entry in new]

        changes = []
        for entry in new:
            entry_id = entry[key]
            # Two entries may share a key, as port 53 does for TCP and UDP. A patch would merge them into one,
            # so such an entry is left out unless it has changed.
            shares_its_key = new_ids.count(entry_id) != 1
            if shares_its_key and entry in old:
                continue
            old_entry = _find_entry(old, key, entry_id)
            live_entry = _find_entry(live, key, entry_id)
            changes.append(self._patch_value(old_entry, entry, live_entry, schema))

        old_ids = [entry.get(key) for entry in old]
        deletions = [{key: entry_id, "$patch": "delete"} for entry_id in old_ids if entry_id not in new_ids]
        return changes + deletions

    def _field_schemas(self, schema: JSON) -> JSON:
        """Return the schemas of the fields of a map, or of a list's entries, by name. Empty if they are unknown."""
        type_schema = self._schemas.get(_referenced_type(schema), {})
        properties: JSON = type_schema.get("properties", {})
        return properties


def _referenced_type(schema: JSON) -> str:
    """Return the name of the type that a schema refers to, or that the entries of a list's schema refer to."""
    element = schema.get("items", schema)
    # A reference is written either as `{$ref: PATH}` or as `{allOf: [{$ref: PATH}]}`.
    reference = element["allOf"][0] if "allOf" in element else element
    path: str = reference.get("$ref", "")
    _, _, type_name = path.rpartition("/")
    return type_name


def _nulls_for_removed_fields(old: JSON, new: JSON) -> JSON:
    removed = old.keys() - new.keys()
    return dict.fromkeys(removed, None)


def _can_merge_by_key(new: Any, live: Any, key: str) -> bool:
    """Whether a list can be merged entry by entry: the live object has entries, and each new entry has the key."""
    if not live or not isinstance(new, list):
        return False
    return all(isinstance(entry, dict) and key in entry for entry in new)


def _old_list(old: JSON, name: str) -> list[JSON]:
    """Return the list `name` of the old manifest, or an empty list. Raises NullEntryError."""
    entries: list[Any] = old.get(name) or []
    if None in entries:
        raise NullEntryError(name)
    return entries


def _find_entry(entries: list[JSON], key: str, entry_id: Any) -> JSON | None:
    for entry in entries:
        if entry.get(key) == entry_id:
            return entry
    return None
