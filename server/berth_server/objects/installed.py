"""Looks up installed packages. It imports `importlib.metadata` on first use, because most commands never need it."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from importlib.metadata import EntryPoints


def version_of(package: str) -> str:
    """Return the installed version of a package."""
    from importlib import metadata  # noqa: PLC0415

    return metadata.version(package)


def entry_points(*, group: str) -> "EntryPoints":
    """Return the entry points of a group."""
    from importlib import metadata  # noqa: PLC0415

    return metadata.entry_points(group=group)


def user_agent() -> str:
    """Return the User-Agent of the server's requests."""
    return f"berth-server/{version_of('berth-scheduler')}"
