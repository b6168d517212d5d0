"""The format of reservation IDs, which lets a new leader recognize a reservation that an earlier leader has bound.

A caller may ask about its reservation after a failover, when the item is already bound and no record of the reservation
is left. The ID therefore contains hashes of the item, the candidate and the owner. The new leader finds the item by its
hash, and checks whether the ID was made for the candidate that the item is now assigned to.

An ID has 32 hex digits: 8 for the process, 10 for the item, 6 for the item with its candidate and owner, and 8 random
ones. Callers must treat it as opaque.
"""

import re
import secrets
from hashlib import blake2b
from typing import Final

ID_PATTERN: Final = re.compile(r"\A[0-9a-f]{32}\Z")
ITEM_DIGITS: Final = slice(8, 18)
"""Where an ID has the result of `item_digits`."""


def new_prefix() -> str:
    """Return the digits with which all IDs of this process start."""
    return secrets.token_hex(4)  # a byte gives two digits


def item_digits(item_uid: str) -> str:
    """Return the digits by which the item of an ID is found."""
    return blake2b(item_uid.encode(), digest_size=5).hexdigest()


def new_id(prefix: str, item_uid: str, candidate_name: str, owner: str) -> str:
    """Return an ID for a reservation."""
    return prefix + _hashed_digits(item_uid, candidate_name, owner) + secrets.token_hex(4)


def is_id_of(reservation_id: str, item_uid: str, candidate_name: str, owner: str) -> bool:
    """Whether the ID was made for this item, candidate and owner, by whichever process."""
    after_prefix = reservation_id[ITEM_DIGITS.start :]
    return after_prefix.startswith(_hashed_digits(item_uid, candidate_name, owner))


def _hashed_digits(item_uid: str, candidate_name: str, owner: str) -> str:
    """Return the middle of an ID: 10 digits for the item, then 6 for the item with its candidate and owner."""
    of_all_three = blake2b(f"{item_uid} {candidate_name} {owner}".encode(), digest_size=3).hexdigest()
    return item_digits(item_uid) + of_all_three
