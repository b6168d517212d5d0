"""Reads `expectations.toml`: the tests that are not run, and those that are expected to fail."""

import re
from pathlib import Path
from typing import Annotated, Final

import msgspec

PATH: Final = Path(__file__).with_name("expectations.toml")
_PATTERN: Final = r"^[^:\s]+:[^/\s]+(/\S+)?$"


class Pattern:
    """Names tests as `PACKAGE:TEST` or `PACKAGE:TEST/SUBTEST`, with all their subtests. `*` matches any text."""

    def __init__(self, text: str) -> None:
        self.text = text
        top_level, subtest = split(text)
        self._top_level = re.compile(_regex_of(top_level))
        self.subtests = f"^{_regex_of(subtest)}(/.*)?$" if subtest else ""
        """A regular expression, for Python and for Go. It is empty if the pattern names whole top-level tests."""

    def reaches(self, top_level: str) -> bool:
        """Return whether the pattern names this top-level test, or could name one of its subtests."""
        return self._top_level.fullmatch(top_level) is not None

    def matches(self, name: str) -> bool:
        top_level, subtest = split(name)
        return self.reaches(top_level) and re.match(self.subtests, subtest) is not None


class Entry(msgspec.Struct, forbid_unknown_fields=True):
    """Tests that have one reason in common."""

    reason: Annotated[str, msgspec.Meta(min_length=1)]
    tests: list[Annotated[str, msgspec.Meta(pattern=_PATTERN)]]


class Failure(Entry):
    """Tests that fail on one difference from kube-scheduler. With `by_timing`, they pass if Berth wins a race."""

    by_timing: bool = False


class Expectations(msgspec.Struct, forbid_unknown_fields=True):
    """The schema of the file, which explains the fields."""

    total: int
    not_run: list[Entry] = []
    fails: list[Failure] = []

    def not_run_patterns(self) -> list[Pattern]:
        return [Pattern(text) for entry in self.not_run for text in entry.tests]

    def failure_patterns(self) -> list[Pattern]:
        return [Pattern(text) for entry in self.fails for text in entry.tests]

    def may_pass(self, name: str) -> bool:
        """Return whether the test is listed as a failure that depends on timing."""
        return any(Pattern(text).matches(name) for entry in self.fails if entry.by_timing for text in entry.tests)

    def packages_not_run(self) -> list[str]:
        """Return the packages that need not be built."""
        texts = (pattern.text for pattern in self.not_run_patterns())
        return sorted(text.removesuffix(":*") for text in texts if text.endswith(":*"))

    def runs(self, top_level: str) -> bool:
        """Return False if none of the top-level test is run."""
        return not any(pattern.matches(top_level) for pattern in self.not_run_patterns())

    def subtests_not_run(self, top_level: str) -> str:
        """Return a regular expression for the subtests to skip."""
        patterns = [pattern for pattern in self.not_run_patterns() if pattern.reaches(top_level)]
        return "|".join(pattern.subtests for pattern in patterns) or "^$"


def load(path: Path = PATH) -> Expectations:
    """Raises ValueError, with the place of the mistake."""
    try:
        return msgspec.toml.decode(path.read_bytes(), type=Expectations)
    except msgspec.DecodeError as error:
        raise ValueError(f"{path}: {error}") from None


def split(name: str) -> tuple[str, str]:
    """Return the top-level test and the subtest: `a/b:TestC/d/e` gives `a/b:TestC` and `d/e`."""
    package, _, rest = name.partition(":")
    function, _, subtest = rest.partition("/")
    return f"{package}:{function}", subtest


def _regex_of(glob: str) -> str:
    return ".*".join(re.escape(part) for part in glob.split("*"))
