"""Decides whether a device suits a request.

The CEL selectors of the class and the request must accept the device (`selector_verdict`), and the device must be large
enough (`share_of`).

A selector is an expression such as `device.attributes["gpu.example.com"].model == "a100"`. Its verdict on a device is
True, False, or the message of an error. Devices that are equal in the attributes that the expression reads share one
evaluation, so 8,000 GPUs of two models need two.

The CEL library is optional. Only `cel` and `cel_functions` import it, and they are loaded on first use. Nothing here
limits the cost of an evaluation. Callers first ask `cost_limit` about a claim's selectors.

An *option* is one way to satisfy a request: the request itself, or an entry of its `firstAvailable`.
"""

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache
from importlib.util import find_spec
from math import inf
from typing import Final

from berth.extras import missing
from berth_server.kinds.pod.devices.amounts import Amount, qualify_with_driver
from berth_server.kinds.pod.devices.claims import Class, Option
from berth_server.kinds.pod.devices.inventory import Device, Extent, Properties
from berth_server.kinds.pod.devices.usage import Share
from berth_server.objects.frozen import Frozen

Selectors = tuple[str, ...]
"""The expressions that a device must all pass: those of a class, and then those of a request."""
Verdict = bool | str
"""Whether one expression selects a device, or the message of its error."""
CombinedVerdict = bool | tuple[int, str]
"""True if all selectors accept a device, False if one rejects it, or the index and the error of one that fails."""
_MAX_VERDICTS: Final = 256
"""The number of results that are cached for one device."""


def selector_verdict(option: Option, device: Device, classes: Mapping[str, Class]) -> bool | str:
    """Return whether the selectors of the class and the request accept a device, or the message of an error."""
    class_selectors = classes[option.device_class].selectors
    result = first_objection(class_selectors + option.selectors, device.properties)
    if isinstance(result, bool):
        return result

    failed_index, error = result
    selector = option.selector_title(failed_index, len(class_selectors))
    return f"{selector} on device {device.title}: {error}"


def first_objection(selectors: Selectors, device: Properties) -> CombinedVerdict:
    """Return the verdict of the first selector that does not accept the device, or True if all accept it.

    An error comes with the index of its selector. The result is cached.
    """
    result: CombinedVerdict | None = device.verdicts.get(selectors)
    if result is None:
        result = _evaluate_in_order(selectors, device)
        _cache_result(device, selectors, result)
    return result


def _evaluate_in_order(selectors: Selectors, device: Properties) -> CombinedVerdict:
    for position, expression in enumerate(selectors):
        result = verdict(expression, device)
        if result is False:
            return False
        if result is not True:
            return position, result
    return True


def verdict(expression: str, device: Properties) -> Verdict:
    """Return whether the expression selects the device, or the message of its error."""
    selector = compile_device_selector(expression)
    # Devices often differ only in attributes that the expression does not read, such as a UUID.
    # Without those attributes they are one object, and so share a cache.
    reduced_device = device if selector.names is None else device.only(selector.names)
    result: Verdict | None = reduced_device.verdicts.get(expression)
    if result is None:
        result = selector.evaluate(reduced_device)
        _cache_result(reduced_device, expression, result)
    return result


def _cache_result(device: Properties, key: str | Selectors, result: Verdict | CombinedVerdict) -> None:
    if len(device.verdicts) >= _MAX_VERDICTS:
        oldest_key = next(iter(device.verdicts))
        del device.verdicts[oldest_key]
    device.verdicts[key] = result


# --- compiling an expression --------------------------------------------------------------------------------------

_MAX_BYTES: Final = 10 * 1024
"""Kubernetes' limit on the length of an expression."""
_MAX_SHORT_LENGTH: Final = 512
"""The longest expression that goes into the larger cache of compiled programs."""
_PLAIN_READ: Final = re.compile(
    r"""
    \bdevice\.
    (?: driver\b
      | allowMultipleAllocations\b
      | (?:attributes|capacity) \[["']([\w.-]+)["']\]  # the domain, as in ["gpu.example.com"]
        \.\?? (\w+)\b                                  # the name, as in .model or .?model
        (?!\s*[(/])                                    # but not before `(`, as in a method call, or before `/`
    )
    """,
    re.VERBOSE,
)
"""Matches a use of `device` that reads one fixed field. The groups are the domain and the name."""
_ANY_USE: Final = re.compile(r"\bdevice\b")
NO_LIBRARY: Final = (
    missing("a device selector", "devices")
    if sys.version_info < (3, 15)
    else "a device selector needs the CEL library, which runs only on Python 3.11 to 3.14: install Berth there"
)
UNKNOWN_FUNCTION: Final = "a selector uses a CEL function that Berth does not have"


class CompiledSelector(Frozen):
    """A compiled expression."""

    evaluate: Callable[[Properties], Verdict]
    steps: Callable[[Extent], float]
    """Returns the most work that one evaluation can take (see `cel_cost`), or infinity if that is above the limit."""
    names: frozenset[str] | None = frozenset()
    """The full names of the attributes and capacities that the expression reads, or None if it may read any."""
    limitation: str = ""
    """NO_LIBRARY or UNKNOWN_FUNCTION if Berth cannot evaluate the expression although it may be valid, or empty."""


def compile_device_selector(expression: str) -> CompiledSelector:
    """Compile an expression. A program is hundreds of times larger than its text, so fewer long ones are cached."""
    if len(expression) <= _MAX_SHORT_LENGTH:
        return _short_selectors(expression)
    return _long_selectors(expression)


def _compile(expression: str) -> CompiledSelector:
    if not has_library():
        return _failing_selector(NO_LIBRARY, limitation=NO_LIBRARY)
    if len(expression.encode(errors="replace")) > _MAX_BYTES:
        return _failing_selector(f"the expression is longer than {_MAX_BYTES} bytes")
    from berth_server.kinds.pod.devices import cel, cel_cost  # noqa: PLC0415 -- optional, and large

    try:
        program = cel.Program(expression)
    except cel.UnsupportedError as error:
        return _failing_selector(str(error), limitation=UNKNOWN_FUNCTION)
    except cel_cost.TooExpensiveError:
        return CompiledSelector(evaluate=lambda _: "the expression is too expensive", steps=lambda _: inf)
    except ValueError as error:
        return _failing_selector(f"it does not compile: {error}")
    return CompiledSelector(program.evaluate, program.steps, _names_read(expression))


def _failing_selector(message: str, limitation: str = "") -> CompiledSelector:
    """Return a selector that gives this error on every device."""
    return CompiledSelector(evaluate=lambda _: message, steps=lambda _: 0, limitation=limitation)


def _names_read(expression: str) -> frozenset[str] | None:
    """Return the full names of the attributes and capacities that an expression reads, or None if it may read any."""
    plain_reads = _PLAIN_READ.findall(expression)
    all_uses = _ANY_USE.findall(expression)
    if len(plain_reads) != len(all_uses):
        return None
    return frozenset(f"{attribute_domain}/{name}" for attribute_domain, name in plain_reads)


_short_selectors: Final = lru_cache(maxsize=1024)(_compile)
_long_selectors: Final = lru_cache(maxsize=64)(_compile)


def limitation(expression: str) -> str:
    """Return NO_LIBRARY or UNKNOWN_FUNCTION if Berth cannot evaluate an expression that may be valid, or else ""."""
    return compile_device_selector(expression).limitation


@cache
def has_library() -> bool:
    """Whether the CEL library is installed."""
    return find_spec("cel_expr_python") is not None


# --- the requested capacity ---------------------------------------------------------------------------------------


def share_of(option: Option, device: Device, other_shares: Sequence[Share] = ()) -> Share | None:
    """Return what the option would consume of each capacity, or None if that does not fit beside the other shares."""
    driver, _, _ = device.id
    requested = {qualify_with_driver(name, driver): amount for name, amount in option.capacity}
    for name, amount in requested.items():
        if name not in device.capacity or device.capacity[name].total < amount:
            return None

    if not device.properties.shareable or option.admin:
        return {}  # nothing is consumed: the requested capacity only rules out devices that are too small
    return _rounded_share(device, requested, other_shares)


def _rounded_share(device: Device, requested: Share, other_shares: Sequence[Share]) -> Share | None:
    """Round the requested amounts up by the device's policy. Return None if the result does not fit.

    A share consumes some of every capacity, also of those that the request does not name.
    """
    share: dict[str, Amount] = {}
    for name, capacity in device.capacity.items():
        amount = capacity.round_up(requested.get(name))
        if amount is None:
            return None  # the policy allows no amount that large
        used = sum(other.get(name, 0) for other in other_shares)
        if used + amount > capacity.total:
            return None
        share[name] = amount
    return share
