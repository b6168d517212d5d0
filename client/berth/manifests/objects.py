"""Documents to objects: lists taken apart as kubectl does. Nothing here judges an object."""

from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from berth.manifests.documents import Document
from berth.manifests.faults import shown
from berth.manifests.places import Path


class Object(Struct, frozen=True):
    """One object of a document: where in it, and its JSON, with the kind that its list gives it.

    `lists` is how many lists it is in: kubectl takes one.
    """

    document: Document
    path: Path
    body: Any
    lists: int = 0

    @property
    def kind(self) -> str:
        """Its kind, empty if it has none."""
        kind = self.body.get("kind") if isinstance(self.body, dict) else None
        return kind if isinstance(kind, str) else ""

    @property
    def name(self) -> str:
        """Its name or generateName, empty if it has neither."""
        metadata = self.body.get("metadata") if isinstance(self.body, dict) else None
        if not isinstance(metadata, dict):
            return ""
        name = metadata.get("name") or metadata.get("generateName")
        return name if isinstance(name, str) else ""

    @property
    def label(self) -> str:
        """How messages name it: by kind and name, without a name by its place in the source. One line."""
        place = f"#{self.document.number}" + "".join(f"[{each}]" for each in self.path if isinstance(each, int))
        return shown(f"{self.kind}/{self.name or place}") if self.kind else place

    def line_of(self, path: Path = ()) -> int:
        """Return the line of a field of the object in its source."""
        return self.document.line_of((*self.path, *path))


def objects(document: Document) -> Iterator[Object]:
    """Yield the objects of a document: itself, or the items of a list at any depth.

    An object with a kind and with a list in `items` is a list, whatever the kind. An item with neither apiVersion nor
    kind has those that the list's say: an item of a `PodGroupList` is a PodGroup.
    """
    pending = [Object(document, (), document.value)]
    while pending:
        one = pending.pop()
        items = one.body.get("items") if isinstance(one.body, dict) else None
        if not isinstance(items, list) or not one.kind:
            yield one
            continue
        implied = _implied(one)
        for index, item in reversed(list(enumerate(items))):
            body = {**implied, **item} if isinstance(item, dict) and not item.keys() & {"apiVersion", "kind"} else item
            pending.append(Object(document, (*one.path, "items", index), body, one.lists + 1))


def _implied(one: Object) -> dict[str, Any]:
    if one.kind == "List" or not one.kind.endswith("List"):
        return {}
    return {"apiVersion": one.body.get("apiVersion"), "kind": one.kind.removesuffix("List")}
