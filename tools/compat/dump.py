"""The schema of the dump format: sections, records, fields with their defaults, and enum members."""

import json
from dataclasses import MISSING, fields

from berth_server.app.dump_records import RECORDS
from berth_server.inspection.replay.dump import SECTIONS, Dump
from berth_server.inspection.replay.encoding import Encoder
from berth_server.inspection.replay.registry import Registry
from tools.compat.snapshot import REQUIRED, Surface


def surface(registry: Registry = RECORDS) -> Surface:
    """Return the schema. Defaults are part of it, because a dump omits a field that has its default."""
    optional = {each.name for each in fields(Dump) if (each.default, each.default_factory) != (MISSING, MISSING)}
    found = {"sections": "document"} | {f"sections {name}": "[]" if name in optional else REQUIRED for name in SECTIONS}
    encoder = Encoder(registry, redact=False)
    for record in registry.by_name.values():
        found[record.name] = "enum" if record.is_enum else "record"
        for name, field in record.fields.items():
            if record.is_enum:
                value = "member"
            else:
                value = REQUIRED if field.default is MISSING else json.dumps(encoder.encode(field.default))
            found[f"{record.name} {name}"] = value
    return found
