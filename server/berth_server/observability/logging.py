"""The log to which the server writes.

`Log` is the interface. A server process gets it from `log_setup`, with structlog. A server inside another program uses
`StdlibLog`, and so need not import structlog.
"""

import logging
from typing import Any, Final, Protocol

_logger: Final = logging.getLogger("berth_server.app.embedded.log")  # hosts may have configured it by this name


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


class StdlibLog:
    """A `Log` that forwards problems to the `logging` module of the host program."""

    def info(self, event: str, **values: Any) -> None:
        """Drop the line."""

    def warning(self, event: str, **values: Any) -> None:
        """Log at level INFO: the host program rarely needs the server's warnings."""
        _logger.info("%s %s", event, values)

    def error(self, event: str, exc_info: BaseException | None = None, **values: Any) -> None:
        """Log at level ERROR."""
        _logger.error("%s %s", event, values, exc_info=exc_info)

    def exception(self, event: str, **values: Any) -> None:
        """Log at level ERROR, with the exception that is being handled."""
        _logger.exception("%s %s", event, values)  # noqa: LOG004 - it is called from handlers
