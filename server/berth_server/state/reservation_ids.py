"""The IDs of reservations. A new leader has no record of a reservation that was bound, so its ID must show that.

An ID has 32 hex digits: 8 for the process, 10 for the item, 6 for the item's place and owner, and 8 random ones.
Callers must treat it as opaque.
"""

import re
import secrets
from hashlib import blake2b
from typing import Final

ID_PATTERN: Final = re.compile(r"\A[0-9a-f]{32}\Z")
ITEM_DIGITS: Final = slice(8, 18)


def new_prefix() -> str:
    """Return the digits with which all IDs of this process start."""
    return secrets.token_hex(4)


def item_digits(item_uid: str) -> str:
    """Return the digits by which the item of an ID is found."""
    return blake2b(item_uid.encode(), digest_size=5).hexdigest()


def new_id(prefix: str, item_uid: str, candidate_name: str, owner: str) -> str:
    """Return an ID for a reservation."""
    return prefix + _subject(item_uid, candidate_name, owner) + secrets.token_hex(4)


def is_id_of(reservation_id: str, item_uid: str, candidate_name: str, owner: str) -> bool:
    """Whether any process made the ID for this item, place and owner."""
    return reservation_id.startswith(_subject(item_uid, candidate_name, owner), ITEM_DIGITS.start)


def _subject(item_uid: str, candidate_name: str, owner: str) -> str:
    return item_digits(item_uid) + blake2b(f"{item_uid} {candidate_name} {owner}".encode(), digest_size=3).hexdigest()
