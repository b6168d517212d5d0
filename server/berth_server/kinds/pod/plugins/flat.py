"""What filters of Nodes share: their reasons in kube-scheduler's words, and that no Node is nearer than another."""

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from berth_server.framework.contracts import Nearest
from berth_server.state.view import Rows, View


class Flat:
    """A filter whose reasons say it all. `MESSAGES`: for each reason, what kube-scheduler writes in its messages."""

    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    MESSAGES: ClassVar[tuple[str, ...]] = ()

    def words(self, prepared: Any, view: View, row: int, code: int) -> tuple[str, ...]:
        """Return the reasons of one row as kube-scheduler counts them; NodeResourcesFit alone can give several."""
        del prepared, view, row
        return (self.MESSAGES[code - 1],)

    def detail(self, prepared: Any, view: View, row: int, code: int) -> str:
        """Return the reasons in one line."""
        return ", ".join(self.words(prepared, view, row, code))

    def nearest(self, prepared: Any, view: View, rows: Rows, code: int) -> Nearest | None:
        """Return the first Node: none is nearer, but people are to see the words."""
        row = int(rows[0])
        return Nearest(row, self.detail(prepared, view, row, code))
