"""Finds objects that Berth does not watch in a cluster from files."""

from collections.abc import Mapping

from typing_extensions import override

from berth_server.api.ports import Found, Lookup
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import EVENTS
from berth_server.objects.followed import Api
from berth_server.objects.reports import CORE_EVENTS


class FileLookup(Lookup):
    """Returns all objects of a kind in the namespace, and ignores the selectors."""

    def __init__(self, store: EmbeddedStore) -> None:
        self._store = store

    @override
    async def serves(self, api: Api) -> bool:
        """Whether the files have any object of this resource."""
        return any(self._store.has_any(kind) for kind in _store_names(api))

    @override
    async def find(self, api: Api, namespace: str, selectors: Mapping[str, str]) -> Found:
        json_objects = []
        for kind in _store_names(api):
            json_objects += list(self._store.sources(kind, namespace))
        return Found(json_objects)


def _store_names(api: Api) -> tuple[str, ...]:
    """Return the store names of a resource's objects. Files may have Events of the core API or of events.k8s.io."""
    return (api.name, EVENTS.name) if api == CORE_EVENTS else (api.name,)
