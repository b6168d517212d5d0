"""Looks up the UIDs that reserve and bind calls need, for items (Runs, Pods) and candidates (Runtime Pods, Nodes)."""

from typing import TYPE_CHECKING

from berth.cli.failures import ServerError

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import resources_pb2 as pb


async def with_uid(client: "Client", item: "pb.Item") -> "pb.Item":
    """Fill in the item's UID if it is missing, and return the item. Raises ServerError UNKNOWN_ITEM.

    A CLI user means whichever object currently has the name, so that object's UID is used.
    """
    kind = item.WhichOneof("item") or ""
    key = getattr(item, kind)
    if key.uid:
        return item
    namespace = key.namespace or "default"
    listing = client.list_pods if kind == "pod" else client.list_runs
    page = await listing(namespace=namespace, names=[key.name])
    found = next((each for each in getattr(page, f"{kind}s") if each.key.name == key.name), None)
    if found is None:
        raise ServerError("UNKNOWN_ITEM", f"there is no {kind.capitalize()} {namespace}/{key.name}")
    key.uid = found.key.uid
    return item


async def candidate_for(client: "Client", item: "pb.Item", name: str) -> "pb.CandidateRef":
    """Return the name and UID of a Node or Runtime Pod for the item. Raises ServerError UNKNOWN_CANDIDATE."""
    answer = await client.score(item, candidates=[name])
    for row in answer.rows:
        if row.candidate.name == name:
            return row.candidate
    pool = answer.pool
    where = "node" if pool.kind == "Pod" else f"runtime pod of runtime {pool.runtime} in namespace {pool.namespace}"
    raise ServerError("UNKNOWN_CANDIDATE", f"there is no {where} named {name}")
