"""Marks the dataclass fields that a redacted dump must not show: `labels: dict = field(metadata=PSEUDONYM)`."""

from typing import Final

PSEUDONYM: Final = {"redact": "pseudonym"}
"""Every string in the field is replaced with a pseudonym, and equal strings get the same pseudonym.

Scheduling decisions may therefore only compare these strings for equality.
"""
OMITTED: Final = {"redact": "omitted"}
"""The field is left out. It must have a default, and no decision may read it."""
