"""Builds the commands that the demo suggests, so that they work when the user pastes them into a shell."""

import json
import os
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from berth.commands import command, shown
from berth_server.api import results
from berth_server.api.requests import ExistingItem
from berth_server.config.addresses import ListenAddress, TcpAddress


def grpcurl_call(item: results.ItemSummary | ExistingItem, target: str, method: str, **fields: object) -> str:
    """Return a blank line and the command that asks about an item. If grpcurl is missing, a hint comes first."""
    grpcurl = shell_command_for("grpcurl")
    hint = ""
    if grpcurl is None:
        grpcurl, hint = _missing_grpcurl()
    # `command` takes no value with quotes, so only the names in the JSON are checked.
    request = {"item": {item.kind.lower(): {"namespace": shown(item.namespace), "name": shown(item.name)}}, **fields}
    body = json.dumps(request, separators=(",", ":"), ensure_ascii=False)
    first_line = command("{} -plaintext -d", grpcurl) + f" '{body}'"
    second_line = command("{} berth.v1.{}", target, method)
    return f"{hint}\n  {first_line} \\\n    {second_line}"


def _missing_grpcurl() -> tuple[str, str]:
    """Return the command that grpcurl will have, and a line that says how to install it."""
    is_in_checkout = Path(sys.executable).parent == Path.cwd() / ".venv/bin" and Path("Makefile").exists()
    if is_in_checkout:
        return ".venv/bin/grpcurl", "  (grpcurl is not installed; `make grpcurl` installs it, with Go or micromamba)\n"
    return "grpcurl", "  (grpcurl is not installed; see https://github.com/fullstorydev/grpcurl)\n"


def target_of(addresses: Sequence[ListenAddress]) -> str:
    """Return the address for clients, which is a TCP address if there is one."""
    for address in addresses:
        if isinstance(address, TcpAddress):
            return str(address)
    return str(addresses[0])


def shell_command_for(program: str) -> str | None:
    """Return how a shell finds `program`, or None if it is not installed. The virtual environment's copy wins."""
    in_venv = Path(sys.executable).parent / program
    on_path = shutil.which(program)
    is_same_program = on_path is not None and Path(on_path).resolve() == in_venv.resolve()  # pipx installs a link
    if os.access(in_venv, os.X_OK) and not is_same_program:
        # The bare name would not run the virtual environment's copy, so give its path.
        return os.path.relpath(in_venv) if in_venv.is_relative_to(Path.cwd()) else str(in_venv)
    return program if on_path else None
