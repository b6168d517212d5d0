"""Loads the modules of `berth.ui`, which builds on this package and needs optional libraries."""

from importlib import import_module
from typing import Any, Final

from berth.cli.failures import CliError
from berth.extras import missing

# For each optional library, the package's extra that installs it.
_EXTRAS: Final = {"aiohttp": "ui", "jinja2": "cli", "markupsafe": "cli"}


def import_ui_module(name: str) -> Any:
    """Import `berth.ui.NAME`. Raises CliError that names the extra to install."""
    try:
        return import_module(f"berth.ui.{name}")
    except ModuleNotFoundError as error:
        library, _, _ = (error.name or "").partition(".")
        if library not in _EXTRAS:
            raise
        # The message starts with "this needs the extra [ui]".
        raise CliError(missing(what="this", extra=_EXTRAS[library])) from None
