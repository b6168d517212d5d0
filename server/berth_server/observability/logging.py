"""The interface of a log. `log_setup` provides it with structlog, which an embedded server need not import."""

from typing import Any, Protocol


class Log(Protocol):
    """A structured logger: the subset of structlog's logger methods that the server uses."""

    def info(self, event: str, **values: Any) -> Any:
        """Log normal operation."""

    def warning(self, event: str, **values: Any) -> Any:
        """Log a problem that is temporary, or that an operator can fix."""

    def error(self, event: str, **values: Any) -> Any:
        """Log a failure."""

    def exception(self, event: str, **values: Any) -> Any:
        """Log a bug, with the exception that is being handled."""
