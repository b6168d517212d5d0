"""Finds out which of the optional protocols a plugin implements.

`isinstance` with a Protocol is so slow that it would take most of the time of building a profile. So each plugin class
is tested only once for each protocol.
"""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Final, TypeVar, cast

from typing_extensions import TypeIs, get_protocol_members

from berth_server.framework.contracts import Plugin

_P = TypeVar("_P")
_members_of: Final = cache(get_protocol_members)
_RESULTS: Final[dict[tuple[type, object], bool]] = {}
"""The results of `implements`, by (the plugin's class, the protocol)."""


def implements(plugin: object, protocol: Callable[..., _P]) -> TypeIs[_P]:
    """Like `isinstance(plugin, protocol)`, but cached."""
    key = (type(plugin), protocol)
    if key not in _RESULTS:
        _RESULTS[key] = _test_protocol(plugin, cast("type", protocol))
    return _RESULTS[key]


def _test_protocol(plugin: object, protocol: type) -> bool:
    if protocol in type(plugin).__mro__:
        return True
    # `isinstance` is slowest when it fails, so rule out a plugin that lacks a member first.
    has_all_members = all(hasattr(plugin, name) for name in _members_of(protocol))
    return has_all_members and isinstance(plugin, protocol)


def implementers_by_name(plugins: Iterable[Plugin], protocol: Callable[..., _P]) -> dict[str, _P]:
    """Return the plugins that implement a protocol, by name."""
    return {plugin.NAME: plugin for plugin in plugins if implements(plugin, protocol)}
