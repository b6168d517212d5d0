"""Compares the public surface with its snapshots, for `make compat` and `make compat-update`."""

import tomllib
from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Final

import click

from tools.compat import proto, snapshot

SURFACES: Final = ("proto", "sdk", "cli", "config", "chart", "server", "dump")
"""Each is a module of this package, and has a file in `snapshots`."""
_ACCEPTED: Final = Path(__file__).with_name("accepted.toml")


@dataclass(frozen=True)
class Comparison:
    """The differences between one surface and its snapshot. `save` updates the snapshot."""

    breaking: list[str]
    is_recorded: bool
    save: Callable[[], None]


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(SURFACES))
@click.option("--update", is_flag=True, help="Record additions. Writes nothing if there is a breaking change.")
def main(names: tuple[str, ...], *, update: bool) -> None:
    """Fail if something public was removed or changed, or was added and is not yet in the snapshots."""
    comparisons = {name: _compare(name) for name in names or SURFACES}
    entries = tomllib.loads(_ACCEPTED.read_text(encoding="utf-8")).get("accepted", ())
    accepted = {each["change"] for each in entries if each.get("reason")}
    changes = [f"{name}: {change}" for name, each in comparisons.items() for change in each.breaking]
    if breaking := [change for change in changes if change not in accepted]:
        advice = "These changes break users. Undo them, or see Compatibility in CONTRIBUTING.md."
        raise SystemExit("\n".join([*breaking, advice]))
    outdated = [name for name, each in comparisons.items() if each.breaking or not each.is_recorded]
    if outdated and not update:
        raise SystemExit(f"Snapshots are out of date ({', '.join(outdated)}): run make compat-update and commit them.")
    for name in outdated:
        comparisons[name].save()
        click.echo(f"updated the snapshot of {name}")


def _compare(name: str) -> Comparison:
    if name == "proto":
        return Comparison(proto.breaking_changes(), proto.is_recorded(), proto.save)
    old = snapshot.load(name)
    new = import_module(f"tools.compat.{name}").surface()
    return Comparison(list(snapshot.breaking_changes(old, new)), old == new, lambda: snapshot.save(name, new))


if __name__ == "__main__":
    main()
