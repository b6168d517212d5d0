"""Follows the changes of all kinds on one watch of etcd.

The API server has one watch for each kind, with no order between them, and loses their history when it restarts.
etcd's watch has every write once, in the order in which it was applied. The API server must store JSON.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator

import aiohttp

from testkit.oracle.pods.world import Json
from testkit.soaks.churn.checker.state import Change


async def changes(etcd_url: str) -> AsyncIterator[tuple[int, Change]]:
    """Yield each change since etcd was started, with its revision. Raises RuntimeError if the watch ends."""
    first, beyond = (b64encode(key).decode() for key in (b"/registry/", b"/registry0"))
    request = {"create_request": {"key": first, "range_end": beyond, "start_revision": 1}}
    stored: dict[str, Json] = {}
    async with (
        # etcd sends up to 1,000 revisions in one line.
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=None), read_bufsize=2**26) as http,
        http.post(f"{etcd_url}/v3/watch", json=request, raise_for_status=True) as response,
    ):
        async for line in response.content:
            result = json.loads(line)["result"]
            if result.get("canceled"):
                break
            for event in result.get("events", ()):
                entry = event["kv"]
                before, after = stored.pop(entry["key"], {}), _decode(entry.get("value", ""))
                if after:
                    stored[entry["key"]] = after
                if before or after:
                    yield int(entry["mod_revision"]), Change((before or after)["kind"], before, after)
    raise RuntimeError("etcd has ended the checker's watch")


def _decode(value: str) -> Json:
    """Return a stored object. It is empty for a deletion, and for the API server's own records, which have no name."""
    data = b64decode(value)
    if not data.startswith(b"{"):
        return {}
    stored = json.loads(data.decode(errors="surrogateescape"))  # opaque parameters need not be UTF-8
    stored["metadata"].pop("managedFields", None)  # most of an object's size
    return stored if "name" in stored["metadata"] else {}
