"""Generic checks for unions and for lists with unique keys."""

from collections.abc import Iterable

from berth.workload.errors import duplicate, invalid
from berth.workload.validation.case import Case, Errors


def exactly_one(new: dict[str, bool], old: dict[str, bool] | None, path: str, case: Case) -> Errors:
    """Require that exactly one member of a union is set (`+k8s:unionMember`).

    An update that sets the same members as the stored object is not checked.

    Args:
        new: whether each member is set.
        old: whether each member of the stored union is set, or None if there is none.
        path: the union's path, where the error is reported.
        case: the request.
    """
    if case.update and new == old:
        return
    set_members = [name for name, is_set in new.items() if is_set]
    if len(set_members) == 1:
        return

    quoted_value = ", ".join(set_members) if set_members else None
    all_members = ", ".join(f"`{name}`" for name in new)
    yield invalid(path, quoted_value, f"must specify exactly one of: {all_members}")


def unique(keys: Iterable[str], path: str) -> Errors:
    """Require unique list keys (`+k8s:listMapKey`), reporting each repeat at its index. Empty keys count too."""
    seen: set[str] = set()
    for index, key in enumerate(keys):
        if key in seen:
            yield duplicate(f"{path}[{index}]", key)
        seen.add(key)
