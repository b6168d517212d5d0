"""Parses semantic versions (semver.org 2.0.0), the values of version attributes."""

import re
from typing import Final, NamedTuple

_NUMBER: Final = r"(?:0|[1-9][0-9]{0,18})"
_IDENTIFIER: Final = rf"(?:{_NUMBER}|[0-9]*[A-Za-z-][0-9A-Za-z-]*)"
_STRICT_VERSION: Final = re.compile(
    rf"(?P<major>{_NUMBER})\.(?P<minor>{_NUMBER})\.(?P<patch>{_NUMBER})"  # 1.2.3
    rf"(?:-(?P<prerelease>{_IDENTIFIER}(?:\.{_IDENTIFIER})*))?"  # -rc.1
    r"(?:\+[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?"  # +build.7
)
_LOOSE_VERSION: Final = re.compile(
    r"v?(?P<major>[0-9]+)(?:\.(?P<minor>[0-9]+)(?:\.(?P<patch>[0-9]+)(?P<suffix>[-+].*)?)?)?"
)
"""Also matches `v1`, `1.02` and the like."""


class PrereleaseIdentifier(NamedTuple):
    """One part of a pre-release, such as the `rc` or the `1` of `rc.1`. Numbers sort before texts."""

    is_text: bool
    number: int = 0
    text: str = ""

    def __str__(self) -> str:
        return self.text if self.is_text else str(self.number)


class Version(NamedTuple):
    """A version without its build metadata.

    The order of the fields makes tuple comparison follow semver's precedence.
    """

    major: int
    minor: int
    patch: int
    released: bool
    """False for a pre-release, so that 1.0.0-rc.1 sorts before 1.0.0."""
    prerelease: tuple[PrereleaseIdentifier, ...]

    def __str__(self) -> str:
        numbers = f"{self.major}.{self.minor}.{self.patch}"
        if not self.prerelease:
            return numbers
        return numbers + "-" + ".".join(map(str, self.prerelease))


def parse_version(text: str, *, normalize: bool = False) -> Version:
    """Parse a version, or raise ValueError. `normalize` accepts a leading v, leading zeros and missing numbers."""
    strict_text = _normalize_version(text) if normalize else text
    match = _STRICT_VERSION.fullmatch(strict_text)
    if match is None:
        raise ValueError(f"{strict_text!r} is not a semantic version, such as 1.2.3")

    identifiers = match["prerelease"].split(".") if match["prerelease"] else []
    return Version(
        major=int(match["major"]),
        minor=int(match["minor"]),
        patch=int(match["patch"]),
        released=not identifiers,
        prerelease=tuple(map(_parse_identifier, identifiers)),
    )


def _normalize_version(text: str) -> str:
    """Turn `v1.02` into `1.2.0`. A text that is no version at all is returned as it is."""
    match = _LOOSE_VERSION.fullmatch(text)
    if match is None:
        return text
    numbers = []
    for part in ("major", "minor", "patch"):
        digits = match[part] or "0"
        numbers.append(digits.lstrip("0") or "0")
    suffix = match["suffix"] or ""
    return ".".join(numbers) + suffix


def _parse_identifier(identifier: str) -> PrereleaseIdentifier:
    if identifier.isdigit():
        return PrereleaseIdentifier(is_text=False, number=int(identifier))
    return PrereleaseIdentifier(is_text=True, text=identifier)
