"""Every grpcurl line of the documents is run as printed, by a shell and the real grpcurl. Only the address changes."""

import asyncio
import re
import shlex
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import pytest

from berth import embedded
from testkit.e2e.process import serving
from testkit.e2e.shell import run_in_shell
from testkit.files import markdown
from testkit.paths import QUICKSTART, ROOT
from testkit.programs import needs

_PROMPTED: Final = re.compile(r"^\$ ((?:'[^']*'|\\\n|[^'\n])*)", re.MULTILINE)
_SERVER: Final = re.compile(r"\S*berth-server serve --cluster (.*)\n")
_DEADLINE_EXCEEDED: Final = 68


def scripts(document: Path) -> list[str]:
    """Return the blocks that call grpcurl, without their prompts and output."""
    found = markdown.blocks(document.read_text(encoding="utf-8"), "sh", "console")
    return ["\n".join(_PROMPTED.findall(each)) or each.rstrip() for each in found if "grpcurl -" in each]


@pytest.mark.programs
@pytest.mark.parametrize("document", [*filter(scripts, markdown.documents())], ids=markdown.name_of)
async def test_every_line_works_as_printed(document: Path, tmp_path: Path) -> None:
    """Blocks run in page order, against the quickstart with the driver off unless a block starts its own server."""
    grpcurl = needs.tool("grpcurl", "make grpcurl")
    async with AsyncExitStack() as stack:
        address = await stack.enter_async_context(embedded.serving(str(QUICKSTART)))
        for script in scripts(document):
            if start := _SERVER.match(script):
                address = await _serve(stack, shlex.split(start[1]), document, tmp_path)
            commands = _SERVER.sub("", script).replace("127.0.0.1:50051", address)
            if "-max-time" in commands:
                commands += f" || test $? = {_DEADLINE_EXCEEDED}"
            assert await asyncio.to_thread(run_in_shell, commands, grpcurl), script


async def _serve(stack: AsyncExitStack, words: list[str], document: Path, folder: Path) -> str:
    match words:
        case [cluster] | [cluster, "--driver", "off"]:
            return await stack.enter_async_context(embedded.serving(str(ROOT / cluster), driver=len(words) == 1))
        case [_, *flags, "--config", name]:
            # Use the quickstart in place of the user's cluster, with the configuration that the page shows.
            return stack.enter_context(serving(*flags, "--config", _configuration(document, folder / name)))[1]
    raise AssertionError(f"this test cannot start a server with {words}")


def _configuration(document: Path, path: Path) -> str:
    path.write_text(markdown.blocks(document.read_text(encoding="utf-8"), "yaml")[-1])
    return str(path)


def test_no_line_is_left_out() -> None:
    """Every grpcurl command in the docs is in a block that the test above runs."""
    for document in markdown.documents():
        printed = document.read_text(encoding="utf-8").count("grpcurl -")
        assert "".join(scripts(document)).count("grpcurl -") == printed, document
