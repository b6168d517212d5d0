"""Extracts the objects from documents, flattening lists as kubectl does. It validates nothing."""

from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from berth.manifests.documents import Document
from berth.manifests.faults import shown
from berth.manifests.locations import Path, value_at


class Object(Struct, frozen=True):
    """One object of a document.

    Attributes:
        document: The document that contains the object.
        path: The object's location within the document.
        body: The object's JSON, including any apiVersion and kind that its list implies.
        lists: How many lists enclose the object. kubectl accepts at most one.
    """

    document: Document
    path: Path
    body: Any
    lists: int = 0

    @property
    def kind(self) -> str:
        """The object's kind, or "" if it has none."""
        kind = value_at(self.body, "kind")
        return kind if isinstance(kind, str) else ""

    @property
    def name(self) -> str:
        """The object's name or generateName, or "" if it has neither."""
        name = value_at(self.body, "metadata", "name") or value_at(self.body, "metadata", "generateName")
        return name if isinstance(name, str) else ""

    @property
    def label(self) -> str:
        """A label for messages: `Kind/name`. An object without a name is identified by its position in the source."""
        if not self.kind:
            return self._position()
        return shown(f"{self.kind}/{self.name or self._position()}")

    def _position(self) -> str:
        """Return a text such as `#2[0]`, for the first item of the list in the second document."""
        indexes = [f"[{step}]" for step in self.path if isinstance(step, int)]
        return f"#{self.document.number}{''.join(indexes)}"

    def line_of(self, path: Path = ()) -> int:
        """Return the line of a field of the object in its source."""
        return self.document.line_of((*self.path, *path))


def objects(document: Document) -> Iterator[Object]:
    """Yield the document's object or, if it is a list, its items at any depth.

    Any object with a kind and an `items` array is a list. An item with neither apiVersion nor kind inherits them from
    its list: an item of a `PodGroupList` is a PodGroup.
    """
    pending = [Object(document, (), document.value)]
    while pending:
        current = pending.pop()
        if _is_list(current):
            # The last entry of `pending` is taken first, so reversing keeps the order of the file.
            pending.extend(reversed(_items_of(current)))
        else:
            yield current


def _is_list(candidate: Object) -> bool:
    return isinstance(value_at(candidate.body, "items"), list) and candidate.kind != ""


def _items_of(parent: Object) -> list[Object]:
    implied_fields = _fields_implied_by(parent)
    items = []
    for index, item in enumerate(parent.body["items"]):
        inherits_kind = isinstance(item, dict) and "apiVersion" not in item and "kind" not in item
        body = {**implied_fields, **item} if inherits_kind else item
        items.append(Object(parent.document, (*parent.path, "items", index), body, parent.lists + 1))
    return items


def _fields_implied_by(parent: Object) -> dict[str, Any]:
    """Return the apiVersion and kind that a typed list, such as a PodList, gives its items. A plain List gives none."""
    if parent.kind == "List" or not parent.kind.endswith("List"):
        return {}
    return {"apiVersion": parent.body.get("apiVersion"), "kind": parent.kind.removesuffix("List")}
