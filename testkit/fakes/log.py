"""A log that records its lines in memory."""

from typing import Any


class NullLog:
    """Keeps lines as (event, values)."""

    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, Any]]] = []

    def warning(self, event: str, **values: Any) -> None:
        self.lines.append((event, values))

    info = error = exception = warning
