"""Maps Kubernetes kinds to their APIs: group, version, scope, and how Berth watches them.

A store identifies each kind by a unique "store name". For core kinds and kinds that Berth knows, this is the bare kind,
such as `Run`. Other kinds get kubectl's qualified name, such as `Run.tekton.dev`, so that Tekton's Run and Volcano's
PodGroup are not mistaken for the kinds that Berth watches.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from berth_server.objects.decode import Decoder
from berth_server.objects.followed import Api, Followed

EVENTS: Final = Api("Event.events.k8s.io", "events.k8s.io", "v1", "events", has_status=False)
_KNOWN: Final = (
    Api("Runtime", "kruntimes.io"),
    Api("Namespace", namespaced=False),
    EVENTS,
    Api("PodGroup", "scheduling.k8s.io"),
    Api("CompositePodGroup", "scheduling.k8s.io"),
    Api("Workload", "scheduling.k8s.io", has_status=False),
    Api("PriorityClass", "scheduling.k8s.io", namespaced=False, has_status=False),
)


class Scheme:
    """Holds the APIs of the watched resources and of a few other well-known kinds, and the decoder for objects.

    `followed` maps each store name to its watched resource.
    """

    __slots__ = ("_apis", "decoder", "followed")

    def __init__(self, followed: Mapping[str, Followed], decoder: Decoder) -> None:
        self.followed = followed
        self.decoder = decoder
        every: Iterable[Api] = (*_KNOWN, *(resource.api for resource in followed.values()))
        self._apis = {api.name: api for api in every}

    def api(self, name: str) -> Api:
        """Return the API for a store name. An unknown kind is assumed to be namespaced, with no status subresource."""
        return self._apis.get(name) or Api(name, has_status=False)

    def is_known(self, name: str) -> bool:
        """Whether a store name is that of a watched or a well-known kind."""
        return name in self._apis

    def is_needed(self, name: str) -> bool:
        """Whether objects with this store name can affect a placement, so that a file's loader must not skip them."""
        # PriorityClasses give the Pods in a file their priority.
        return name in self.followed or name == "PriorityClass"

    def store_name(self, raw: dict[str, Any]) -> str:
        """Return the store name of an object's kind: the bare kind for known and core kinds, else `Kind.group`.

        An object without apiVersion gets the bare kind.
        """
        kind = str(raw["kind"])
        api_version = str(raw.get("apiVersion") or "")
        if "/" not in api_version:  # the core group, such as `v1`
            return kind
        group, _, _version = api_version.partition("/")
        is_known_kind = self.api(kind).group == group
        return kind if is_known_kind else f"{kind}.{group}"
