"""The RBAC verbs and resources that Berth checks. docs/reference/security.md describes them."""

from typing import Final

from berth_server.objects.access import Right

READ: Final = Right("get", "placements")
RESERVE: Final = Right("create", "reservations")
BIND: Final = Right("create", "bindings")
DELETE: Final = Right("delete", "reservations")
"""Needed to release the reservations of other callers. Every caller may release its own."""
QUEUE: Final = Right("update", "queue")
ITEMS: Final = Right("list", "items")
CANDIDATES: Final = Right("list", "candidates")
RESERVATIONS: Final = Right("list", "reservations")
PENDING: Final = Right("list", "pending")
DECISIONS: Final = Right("watch", "decisions")
DUMPS: Final = Right("get", "dumps")
