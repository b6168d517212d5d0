"""The log of a server that runs inside another program."""

import logging
from typing import Any, Final

_logger: Final = logging.getLogger("berth_server.app.embedded.log")  # hosts may have configured it by this name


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
