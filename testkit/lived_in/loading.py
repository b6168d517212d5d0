"""Puts objects on a real API server through its etcd, which keeps their UIDs and status, and is much faster."""

from collections.abc import Iterable
from typing import Final

from testkit.builders import Json
from testkit.cluster.processes import Cluster

_PREFIXES: Final = {"Node": "minions", "Service": "services/specs"}
"""The kinds that etcd does not store under their plural."""


def load(cluster: Cluster, objects: Iterable[Json]) -> None:
    """Store many objects. This restarts the API server, so call it before a scheduler runs."""
    # Objects of one transaction share a revision, and a running API server's watches can lose some of them.
    cluster.apiserver.kill()
    cluster.preload((key_of(thing), thing) for thing in objects)
    cluster.apiserver.start()
    cluster.wait_ready(600)  # it decodes every object first


def add(cluster: Cluster, objects: Iterable[Json]) -> None:
    """Store objects one by one, so that every watch shows them."""
    for thing in objects:
        cluster.preload([(key_of(thing), thing)])


def collection(thing: Json) -> str:
    """Return the API path of the collection that an object belongs to."""
    root = "/api/v1" if thing["apiVersion"] == "v1" else f"/apis/{thing['apiVersion']}"
    namespace = thing["metadata"].get("namespace")
    return f"{root}/namespaces/{namespace}/{_plural(thing)}" if namespace else f"{root}/{_plural(thing)}"


def key_of(thing: Json) -> str:
    prefix = _PREFIXES.get(thing["kind"]) or _plural(thing)
    return "/".join(filter(None, (prefix, thing["metadata"].get("namespace"), thing["metadata"]["name"])))


def _plural(thing: Json) -> str:
    kind = thing["kind"].lower()
    return f"{kind}es" if kind.endswith("s") else f"{kind}s"
