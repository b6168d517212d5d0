"""The registry of the enabled kinds (the adapters for Pods and Runs), and of the resources that they watch.

Two kinds can list and watch the same resource in different roles: a Pod is an item for the kind Pod, and can be a
candidate for the kind Run. The resource is still watched and decoded only once.
"""

from collections.abc import Iterator, Sequence

from berth_server.framework.kind import Kind
from berth_server.objects.decode import Decoder
from berth_server.objects.followed import Followed, Role, merged
from berth_server.objects.item import Item


class Kinds:
    """The enabled kinds, by name. Immutable."""

    __slots__ = ("_by_name", "_followers", "decoder", "followed")

    def __init__(self, kinds: Sequence[Kind], beside: Sequence[Followed] = ()) -> None:
        """`beside` lists extra resources to watch that belong to no kind, namely the group resources.

        Raises TypeError if two kinds decode the same resource in incompatible ways.
        """
        self._by_name = {kind.name: kind for kind in kinds}
        of_kinds = [followed for kind in kinds for followed in kind.decoding.follows]
        self.followed = merged([*of_kinds, *beside])
        """The resources to watch, by their Kubernetes kind. One that several kinds follow has a single entry."""
        self.decoder = Decoder(followed.struct for followed in self.followed.values())
        """Decodes the JSON of each followed resource into that resource's struct."""

        self._followers: dict[str, list[tuple[Kind, Role]]] = {resource: [] for resource in self.followed}
        for kind in kinds:
            for followed in kind.decoding.follows:
                resource = followed.kind  # the Kubernetes kind, such as "Node"
                self._followers[resource].append((kind, followed.role))

    def __getitem__(self, name: str) -> Kind:
        return self._by_name[name]

    def __contains__(self, name: str) -> bool:
        return name in self._by_name

    def __iter__(self) -> Iterator[Kind]:
        return iter(self._by_name.values())

    def of(self, item: Item) -> Kind:
        """Return the kind of an item."""
        return self._by_name[item.kind]

    def followers(self, resource: str) -> Sequence[tuple[Kind, Role]]:
        """Return each kind that watches a resource, with the role that the resource has for that kind."""
        return self._followers[resource]
