"""Compares the public surface with that of the last release, for `make compat` and `make compat-rebase`."""

import tomllib
from collections.abc import Iterable
from importlib import import_module
from pathlib import Path
from typing import Final

import click

from tools.compat import proto, snapshot

SURFACES: Final = ("proto", "sdk", "cli", "config", "chart", "server", "dump")
"""Each is a module of this package, and has a file in `snapshots`."""
_ACCEPTED: Final = Path(__file__).with_name("accepted.toml")


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(SURFACES))
@click.option("--rebase", is_flag=True, help="If the check passes, make this checkout the baseline.")
def main(names: tuple[str, ...], *, rebase: bool) -> None:
    """Fail if something of the last release was removed or changed, unless accepted.toml gives a reason."""
    entries = tomllib.loads(_ACCEPTED.read_text(encoding="utf-8")).get("accepted", ())
    accepted = {each["change"] for each in entries if each.get("reason")}
    changes = [f"{name}: {change}" for name in names or SURFACES for change in _breaking_changes(name)]
    if breaking := [change for change in changes if change not in accepted]:
        advice = "These changes may break users. Undo them, or see Compatibility in CONTRIBUTING.md."
        raise SystemExit("\n".join([*breaking, advice]))
    if not rebase:
        return

    for name in names or SURFACES:
        if name == "proto":
            proto.save()
        else:
            snapshot.save(name, _surface(name))
    if not names:
        header, _, _entries = _ACCEPTED.read_text(encoding="utf-8").partition("\n[[accepted]]")
        _ACCEPTED.write_text(header, encoding="utf-8")


def _breaking_changes(name: str) -> Iterable[str]:
    if name == "proto":
        return proto.breaking_changes()
    return snapshot.breaking_changes(snapshot.load(name), _surface(name))


def _surface(name: str) -> snapshot.Surface:
    surface: snapshot.Surface = import_module(f"tools.compat.{name}").surface()
    return surface


if __name__ == "__main__":
    main()
