"""Parses the text form of a label selector, as kubectl's -l takes it: `app=web,tier in (a,b),!canary`."""

import re
from typing import Final

from berth_server.objects.selectors import EVERYTHING, Operator, Requirement, Selector
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.violations import Violations

_FIELD: Final = "label_selector"
_MAX_LENGTH: Final = 1024
_KEY, _VALUE = r"[\w./-]++", r"\s*+[\w.-]*+\s*+"
_REQUIREMENT: Final = re.compile(
    rf"!\s*(?P<absent>{_KEY})|(?P<key>{_KEY})"
    rf"(?:\s*(?P<sign>==?|!=)(?P<value>{_VALUE})|\s+(?P<word>in|notin)\s*\((?P<values>{_VALUE}(?:,{_VALUE})*)\))?",
    re.ASCII,
)
_COMMA_OUTSIDE_PARENTHESES: Final = re.compile(r",(?![^()]*+\))")


def label_selector(text: str, check: Violations) -> Selector:
    """Return the selector; an empty text selects everything."""
    if not 0 < len(fields.bounded(text.strip(), _FIELD, check, most=_MAX_LENGTH)) <= _MAX_LENGTH:
        return EVERYTHING
    requirements = []
    for part in _COMMA_OUTSIDE_PARENTHESES.split(text.strip()):
        match = _REQUIREMENT.fullmatch(part.strip())
        if match is None:
            check.add(_FIELD, f"{part.strip()[:64]!r} is not one of k=v, k!=v, k in (a,b), k notin (a,b), k, !k")
            return EVERYTHING
        requirements.append(_requirement(match))
    return Selector(tuple(requirements))


def _requirement(match: re.Match[str]) -> Requirement:
    if match["absent"]:
        return Requirement(match["absent"], Operator.DOES_NOT_EXIST)
    relation = match["sign"] or match["word"]
    if not relation:
        return Requirement(match["key"], Operator.EXISTS)
    values = frozenset(value.strip() for value in (match["value"] or match["values"] or "").split(","))
    return Requirement(match["key"], Operator.NOT_IN if relation in ("!=", "notin") else Operator.IN, values)
