"""Shortens the names of Nodes or Runtime Pods to fit the tiles of a map, so that they can still be told apart.

Generated names differ at their end, or just before their DNS domain, as `ip-10-0-12-34.ec2.internal` does.
"""

from collections.abc import Callable
from os.path import commonprefix
from typing import Final

_NAME_WIDTH: Final = 16
"""About how many characters of a name fit on a tile."""


def shorten_names(names: set[str]) -> dict[str, str]:
    """Return a label for each name. The first way of shortening that keeps all labels distinct is used."""
    for shorten in (_keep_end_of_host, _keep_end, _keep_start_and_end):
        labels = _shorten_long_names(names, shorten)
        are_distinct = len(set(labels.values())) == len(names)
        if are_distinct:
            return labels
    return _drop_shared_start(names)


def _shorten_long_names(names: set[str], shorten: Callable[[str], str]) -> dict[str, str]:
    return {name: shorten(name) if len(name) > _NAME_WIDTH else name for name in names}


def _keep_end_of_host(name: str) -> str:
    host, _, _domain = name.partition(".")
    return _keep_end(host)


def _keep_end(name: str) -> str:
    if len(name) <= _NAME_WIDTH + 1:  # a name that is only one character too long stays whole
        return name
    end_length = _NAME_WIDTH - 1  # the ellipsis takes a character
    return f"…{name[-end_length:]}"


def _keep_start_and_end(name: str) -> str:
    start_length = _NAME_WIDTH // 2
    end_length = start_length - 1  # the ellipsis takes a character
    return f"{name[:start_length]}…{name[-end_length:]}"


def _drop_shared_start(names: set[str]) -> dict[str, str]:
    """Drop the start that all long names share. This is the last resort, for names that differ only in the middle."""
    long_names = [name for name in names if len(name) > _NAME_WIDTH]
    shared_length = len(commonprefix(long_names))  # noqa: RUF071 - no paths

    labels = {name: name for name in names}
    for name in long_names:
        if 0 < shared_length < len(name):
            labels[name] = f"…{name[shared_length:]}"
    return labels
