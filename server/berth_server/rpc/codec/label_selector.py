"""Parses the `label_selector` of a request.

The syntax is that of kubectl's -l, such as `app=web,tier in (a,b),!canary`.
"""

import re
from typing import Final

from berth_server.objects.selectors import EVERYTHING, Operator, Requirement, Selector
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.fields import Violations

_FIELD: Final = "label_selector"
_MAX_LENGTH: Final = 1024
_MAX_QUOTED_LENGTH: Final = 64

# `++` and `*+` are possessive: they never backtrack, so a malformed selector cannot make matching slow.
_KEY: Final = r"(?P<key>[\w./-]++)"
_VALUE: Final = r"\s*+[\w.-]*+\s*+"
_EXISTS: Final = re.compile(_KEY, re.ASCII)
_DOES_NOT_EXIST: Final = re.compile(rf"!\s*{_KEY}", re.ASCII)
_EQUALITY: Final = re.compile(rf"{_KEY}\s*(?P<operator>==?|!=)(?P<values>{_VALUE})", re.ASCII)
"""Matches `key=value`, `key==value` and `key!=value`."""
_MEMBERSHIP: Final = re.compile(rf"{_KEY}\s+(?P<operator>in|notin)\s*\((?P<values>{_VALUE}(?:,{_VALUE})*)\)", re.ASCII)
"""Matches `key in (a,b)` and `key notin (a,b)`."""
_COMMA_OUTSIDE_PARENTHESES: Final = re.compile(r",(?![^()]*+\))")


def parse_label_selector(text: str, check: Violations) -> Selector:
    """Parse a request's selector. An empty text selects everything, and so does the placeholder for an invalid one."""
    selector = fields.bounded(text.strip(), _FIELD, check, most=_MAX_LENGTH)
    if not selector or len(selector) > _MAX_LENGTH:  # `bounded` has recorded the violation of a long text
        return EVERYTHING

    requirements = []
    for part in _COMMA_OUTSIDE_PARENTHESES.split(selector):
        requirement = _parse_requirement(part.strip())
        if requirement is None:
            quoted = part.strip()[:_MAX_QUOTED_LENGTH]
            check.add(_FIELD, f"{quoted!r} is not one of k=v, k!=v, k in (a,b), k notin (a,b), k, !k")
            return EVERYTHING
        requirements.append(requirement)
    return Selector(tuple(requirements))


def _parse_requirement(text: str) -> Requirement | None:
    """Parse one requirement, or return None if it is malformed."""
    if _EXISTS.fullmatch(text):
        return Requirement(text, Operator.EXISTS)

    negation = _DOES_NOT_EXIST.fullmatch(text)
    if negation is not None:
        return Requirement(negation["key"], Operator.DOES_NOT_EXIST)

    comparison = _EQUALITY.fullmatch(text) or _MEMBERSHIP.fullmatch(text)
    if comparison is None:
        return None
    operator = Operator.NOT_IN if comparison["operator"] in ("!=", "notin") else Operator.IN
    values = frozenset(value.strip() for value in comparison["values"].split(","))
    return Requirement(comparison["key"], operator, values)
