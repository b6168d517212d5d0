"""Finds the objects that a custom object contains, and that its operator will create.

An AppWrapper contains whole objects, such as a JobSet. A RayJob contains only the spec of a RayCluster, so an object is
built around that spec.
"""

from collections.abc import Iterator

from berth.application.kinds import Embeds
from berth.application.scope import Scope
from berth.application.values import get, text


def find_embedded_objects(outer: Scope, rule: Embeds, outer_name: str) -> Iterator[tuple[str, Scope]]:
    """Yield the name and the content of each object in `outer`. Raises InputError."""
    for number, element in enumerate(outer.elements(rule.each)):
        embedded = element.at(rule.path)
        if embedded.value is None:
            continue
        is_only_spec = bool(rule.kind)
        inner = _build_object_around(embedded, rule, outer) if is_only_spec else embedded
        name = text(inner.value, "metadata", "name") or f"{outer_name}-{number}"
        yield name, inner


def _build_object_around(spec: Scope, rule: Embeds, outer: Scope) -> Scope:
    body = {
        "apiVersion": f"{rule.group}/v1",
        "kind": rule.kind,
        "metadata": get(outer.value, "metadata"),
        "spec": spec.value,
    }
    return _ObjectAroundSpec(body, spec.path, outer.origin)


class _ObjectAroundSpec(Scope):
    """An object that is not in the user's file. Its `path` is that of its spec, which is in the file.

    Messages must name the fields of the file. So for the RayCluster of a RayJob, `at("spec.headGroupSpec")` has the
    path `spec.rayClusterSpec.headGroupSpec`.
    """

    def at(self, dotted: str) -> Scope:
        field = super().at(dotted)
        keys_below_spec = dotted.split(".")[1:]
        return Scope(field.value, (*self.path, *keys_below_spec), self.origin)
