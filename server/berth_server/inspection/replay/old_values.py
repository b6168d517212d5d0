"""Migrates the values of related objects that older versions stored in a shorter form, so that plugins see one form.

It works on the parsed JSON, with the record names of format 2. The kinds and names below are stored data.
"""

from typing import Any

import msgspec

from berth_server.inspection.replay.encoding import TYPE_KEY


def migrate(raw: dict[str, Any]) -> None:
    """Rewrite the related objects of a parsed document in place, also those in its undo log."""
    # The last part of an entry in the undo log is the value that the change replaced.
    replaced = (entry[-1] for entry in raw.get("journal", ()))
    for record in (*raw.get("related", ()), *replaced):
        if type(record) is dict and record.get(TYPE_KEY) == "RelatedObject":
            record["value"] = _current(record["kind"], record["value"])


def _current(kind: str, value: Any) -> Any:
    """Return the value of a related object in today's form. For example, a claim was once only its volume's name."""
    match kind, value:
        case "PersistentVolumeClaim", str(volume):
            return {TYPE_KEY: kind, "volume": volume, "is_provisional": True}
        case "CSINode", dict(limits) if TYPE_KEY not in limits:
            return {TYPE_KEY: kind, "limits": limits}
        case "CSIDriver", bool(must_be_installed):
            return {TYPE_KEY: kind, "must_be_installed": must_be_installed, "reports_capacity": False}
        case "DeviceClass", {"$type": "Reference", "target": resource}:
            # The selectors were not stored. One of an unknown type keeps the class from matching every device.
            spec = {"extendedResourceName": resource, "selectors": [{}]}
            return {TYPE_KEY: "DeviceObject", "json": msgspec.json.encode({"spec": spec}).decode()}
    return value
