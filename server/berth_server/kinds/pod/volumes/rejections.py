"""Records on which Nodes a Pod's claims cannot get a volume, and why, so that the rejection can be explained later."""

from typing import Final, NamedTuple

import numpy as np

from berth.amounts import rounded
from berth_server.framework.contracts import FEASIBLE
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.objects import POD
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

# The codes of the VolumeBinding plugin's reasons, in the order of its `REASONS`.
_NO_VOLUME_TO_BIND: Final = 1
_INSUFFICIENT_STORAGE: Final = 2


class _Rejection(NamedTuple):
    """The rows that one check of one claim has rejected."""

    is_rejected: Mask
    text: str
    """The whole explanation. If the check was about capacity, only the claim's title, which `explain` completes."""
    available_bytes: Int64s | None
    """If the check was about capacity, the size of the largest claim that fits on each row."""


class VolumeRejections:
    """The rejected rows of one Pod. A row keeps its first rejection, so it belongs to at most one `_Rejection`."""

    def __init__(self, row_count: int) -> None:
        self.codes = np.full(row_count, FEASIBLE, np.uint8)
        self._rejections: list[_Rejection] = []

    def reject_for_no_volume(self, rows: Mask, text: str) -> None:
        """Reject rows on which a claim can get neither an existing volume nor a new one."""
        self._reject(rows, _NO_VOLUME_TO_BIND, text, available_bytes=None)

    def reject_for_capacity(self, rows: Mask, claim_title: str, available_bytes: Int64s) -> None:
        """Reject rows on which the driver has too little storage left to provision a claim."""
        self._reject(rows, _INSUFFICIENT_STORAGE, claim_title, available_bytes)

    def _reject(self, rows: Mask, code: int, text: str, available_bytes: Int64s | None) -> None:
        is_newly_rejected = rows & (self.codes == FEASIBLE)
        self.codes[is_newly_rejected] = code
        self._rejections.append(_Rejection(is_newly_rejected, text, available_bytes))

    def explain(self, row: int) -> str:
        """Name the claim for which a row was rejected, and the cause."""
        rejection = next(rejection for rejection in self._rejections if rejection.is_rejected[row])
        if rejection.available_bytes is None:
            return rejection.text
        free_storage = rounded(POD, "storage", rejection.available_bytes.item(row))
        return f"{rejection.text} exceeds the free storage of {free_storage}"

    def nearest_row(self, rows: Rows) -> int:
        """Return the one of these rejected rows that fits the most claims, and among those has the most storage left.

        If none of the rows lacks capacity, return the first.
        """
        # The claims were checked in order, so the rows of a later rejection have fitted more of them.
        for rejection in reversed(self._rejections):
            if rejection.available_bytes is None:
                continue
            short_rows = rows[rejection.is_rejected[rows]]
            if len(short_rows):
                available_bytes = rejection.available_bytes[short_rows]
                return int(short_rows[available_bytes.argmax()])
        return int(rows[0])
