"""Marks the dataclass fields that a redacted dump must not show: `labels: dict = field(metadata=PSEUDONYM)`."""

from typing import Final

PSEUDONYM: Final = {"redact": "pseudonym"}
"""Every string in the field is replaced, equal strings by equal ones. Decisions may only test them for equality."""
OMITTED: Final = {"redact": "omitted"}
"""The field is left out. It must have a default, and no decision may read it."""
