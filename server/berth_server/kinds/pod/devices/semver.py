"""Parses semantic versions (semver.org 2.0.0), the values of version attributes."""

import re
from typing import Final, NamedTuple

_NUMBER: Final = r"(?:0|[1-9][0-9]{0,18})"
_PART: Final = rf"(?:{_NUMBER}|[0-9]*[A-Za-z-][0-9A-Za-z-]*)"
_VERSION: Final = re.compile(
    rf"({_NUMBER})\.({_NUMBER})\.({_NUMBER})(?:-({_PART}(?:\.{_PART})*))?(?:\+[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?"
)
_LOOSE: Final = re.compile(r"v?([0-9]+)(?:\.([0-9]+)(?:\.([0-9]+)([-+].*)?)?)?")


class Version(NamedTuple):
    """A version without its build metadata.

    The order of the fields makes tuple comparison follow semver's precedence.
    """

    major: int
    minor: int
    patch: int
    released: bool
    """False for a pre-release, so that 1.0.0-rc.1 sorts before 1.0.0."""
    prerelease: tuple[tuple[bool, int, str], ...]
    """(is text, number, text) for each identifier: `rc.1` is ((True, 0, "rc"), (False, 1, "")). Numbers sort first."""

    def __str__(self) -> str:
        parts = ".".join(text or str(number) for _, number, text in self.prerelease)
        return f"{self.major}.{self.minor}.{self.patch}{'-' if parts else ''}{parts}"


def parse_version(text: str, *, normalize: bool = False) -> Version:
    """Parse a version, or raise ValueError. `normalize` accepts a leading v, leading zeros and missing numbers."""
    if normalize and (loose := _LOOSE.fullmatch(text)):
        *given, suffix = loose.groups()  # `v1.02` gives the numbers "1", "02" and None, and no suffix
        numbers = [(number or "").lstrip("0") or "0" for number in given]
        text = ".".join(numbers) + (suffix or "")
    match = _VERSION.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a semantic version, such as 1.2.3")
    major, minor, patch, identifiers = match.groups()
    parts = identifiers.split(".") if identifiers else ()
    prerelease = tuple((False, int(part), "") if part.isdigit() else (True, 0, part) for part in parts)
    return Version(int(major), int(minor), int(patch), released=not prerelease, prerelease=prerelease)
