"""The base class of the Pod filters, which turns a rejection code into kube-scheduler's message.

"Flat" means that the filter does not rank the Nodes that it rejects: a Node has a taint or it has not. A filter that
can tell which Node came closest, such as NodeResourcesFit, overrides `nearest`.
"""

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from berth_server.framework.contracts import Nearest
from berth_server.state.view import Rows, View


class Flat:
    """A filter that has one fixed message per reason and treats all rejected Nodes as equally far from fitting."""

    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    MESSAGES: ClassVar[tuple[str, ...]] = ()
    """kube-scheduler's message for each entry of REASONS."""

    def words(self, prepared: Any, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return kube-scheduler's messages for one row. Only NodeResourcesFit can return more than one."""
        del prepared, view, row  # only the overrides need them
        return (self.MESSAGES[code - 1],)  # code 0 means feasible, so the reasons count from 1

    def detail(self, prepared: Any, view: View, row: int, code: int) -> str:
        """Return the messages in one line."""
        return ", ".join(self.words(prepared, view, row, code))

    def nearest(self, prepared: Any, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the first Node as an example, so that the user sees the message."""
        row = int(rows[0])
        return Nearest(row, self.detail(prepared, view, row, code))
