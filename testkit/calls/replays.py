"""Dumps a harness to JSON and replays that, as `berth dump` and `berth replay` do."""

from collections import Counter
from pathlib import Path

from berth import embedded
from testkit.harness import Harness


async def dump_of(harness: Harness, folder: Path, *, redact: bool = True) -> Path:
    """Write a dump and return its path."""
    path = folder / "dump.json"
    chunks = await harness.inspector.dump(redact=redact)
    path.write_text("".join([chunk async for chunk in chunks]), encoding="utf-8")
    return path


async def check_replay(harness: Harness, folder: Path, *, redact: bool = True) -> Counter[str]:
    """Assert that no recorded decision replays differently. Return the count of each comparison result."""
    rows = await embedded.replay(str(await dump_of(harness, folder, redact=redact)))
    assert len(rows) == len(harness.service.decisions)
    assert [row for row in rows if row["comparison"] == "different"] == []
    return Counter(row["comparison"] for row in rows)
