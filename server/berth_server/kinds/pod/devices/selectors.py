"""Evaluates device selectors and caches the results. The CEL library is optional, and `cel` hides it."""

import re
from collections.abc import Callable
from functools import cache, lru_cache
from importlib.util import find_spec
from typing import Final

from berth_server.kinds.pod.devices.inventory import Properties

_MAX_BYTES: Final = 10 * 1024
"""Kubernetes' limit on the length of an expression."""
_MAX_VERDICTS: Final = 256
"""The number of results that are cached for one device."""
_PLAIN_READ: Final = re.compile(
    r"""\bdevice\.(?:driver\b|allowMultipleAllocations\b"""
    r"""|(?:attributes|capacity)\[["']([\w.-]+)["']\]\.\??(\w+)\b(?!\s*[(/]))"""
)
NO_LIBRARY: Final = "selectors need the extra berth-scheduler[devices]"
UNKNOWN_FUNCTION: Final = "a selector uses a CEL function that Berth does not have"


@cache
def has_library() -> bool:
    """Whether the CEL library is installed."""
    return find_spec("cel_expr_python") is not None


def verdict(expression: str, device: Properties) -> bool | str:
    """Return whether the expression selects the device, or the message of its error."""
    found = device.verdicts.get(expression)
    if found is None:
        # Devices often differ only in attributes that the expression does not read, such as a UUID.
        names = _names_read(expression)
        alike = device if names is None else device.only(names)
        found = alike.verdicts.get(expression)
        if found is None:
            found = _compiled(expression)[0](alike)
        for each in (alike, device):
            if len(each.verdicts) >= _MAX_VERDICTS:
                each.verdicts.clear()
            each.verdicts[expression] = found
    return found


def limitation(expression: str) -> str:
    """Return NO_LIBRARY or UNKNOWN_FUNCTION if Berth cannot evaluate an expression that may be valid, or else ""."""
    return _compiled(expression)[1]


@lru_cache(maxsize=1024)
def _names_read(expression: str) -> frozenset[str] | None:
    """Return the full names of the attributes and capacities that the expression reads, or None if it may read any."""
    reads = _PLAIN_READ.findall(expression)
    is_plain = len(reads) == len(re.findall(r"\bdevice\b", expression))
    return frozenset(f"{domain}/{name}" for domain, name in reads) if is_plain else None


@lru_cache(maxsize=1024)
def _compiled(expression: str) -> tuple[Callable[[Properties], bool | str], str]:
    if not has_library():
        return _failing(NO_LIBRARY), NO_LIBRARY
    if len(expression.encode(errors="replace")) > _MAX_BYTES:
        return _failing(f"the expression is longer than {_MAX_BYTES} bytes"), ""
    from berth_server.kinds.pod.devices import cel  # noqa: PLC0415 -- optional, and large

    try:
        return cel.compile_selector(expression), ""
    except cel.UnsupportedError as error:
        return _failing(str(error)), UNKNOWN_FUNCTION
    except ValueError as error:
        return _failing(f"it does not compile: {error}"), ""


def _failing(message: str) -> Callable[[Properties], str]:
    return lambda _: message
