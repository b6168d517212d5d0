"""Run every `berth` command in the docs as written, and compare its output with the documented output.

A command that starts a server starts it in this process, and later commands call that server. Generations and
ids differ from run to run, and are masked. `make docs-update` rewrites the outputs that differ.
"""

import asyncio
import os
import re
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest

from berth.embedded import serving
from berth_server.objects import steps
from testkit.cli import berth, masked
from testkit.e2e import process
from testkit.files import markdown
from testkit.paths import ROOT
from testkit.sampling import sampled

LIMIT_SECONDS: Final = 120
_OF_SHELLS: Final = frozenset("|&;<>$~")
_SERVER: Final = "berth-server serve "
_QUICKSTART: Final = "--cluster examples/quickstart.yaml"
_CLUSTERS: Final = {"install.md": "--cluster examples/cluster"}
"""Pages whose commands use other manifests than the quickstart."""
_NEEDS_A_PROCESS: Final = "examples/large-pod.yaml"
"""This example shows a standing reservation. Only a real server derives those when it starts."""
_BERTH: Final = re.compile(r"^berth-server serve --cluster examples|^(?:\w+=\$\()?berth |\| berth ")


@dataclass(frozen=True, slots=True)
class Line:
    """A documented command and its expected output, which is None if the page shows none."""

    command: str
    want: str | None
    want_code: int = 0
    """What a following `echo $?` shows."""


def lines(document: Path) -> Iterator[Line]:
    """Yield the `berth` commands of a page: lines of `sh` blocks, and lines with a prompt in `console` blocks."""
    text = document.read_text(encoding="utf-8").replace(".venv/bin/", "")
    for block in markdown.blocks(text, "sh", "console"):
        if not block.startswith("$ "):
            yield from (Line(line, None) for line in block.splitlines() if _BERTH.search(line))
            continue
        for (command, output), (following, code) in pairwise([*markdown.transcript(block), ("", "")]):
            if _BERTH.search(command):
                yield Line(command, output, int(code) if following == "echo $?" else 0)


class Page:
    """Runs the commands of one page in order, with this checkout's `berth` and an in-process server."""

    def __init__(self, document: Path, stack: AsyncExitStack, folder: Path) -> None:
        self._document = document
        self._stack = stack
        self._environment = {**os.environ, "HOME": str(folder), "PATH": f"{folder}:{os.environ['PATH']}"}
        program = folder / "berth"
        program.write_text(f"#!{sys.executable}\nfrom berth.cli import main\nmain(prog_name='berth')\n")
        program.chmod(0o755)
        kubectl = folder / "kubectl"  # a stub that prints the page's example cluster
        kubectl.write_text('#!/bin/sh\ncat "$EXAMPLE"\n')
        kubectl.chmod(0o755)

    async def run(self, line: Line) -> None:
        """Run a command, and check its exit code and output."""
        if line.command.startswith(_SERVER):
            words = shlex.split(line.command.removeprefix(_SERVER))
            driver = words[2:] != ["--driver", "off"]
            assert words[0] == "--cluster"
            self._environment["EXAMPLE"] = words[1]
            self._environment["BERTH_SERVER"] = await self._serve(words[1], driver=driver)
            return
        code, output, errors = await asyncio.to_thread(self._do, line.command)
        # A page that shows no output does not say whether the simulation fits.
        is_valid_no = line.want is None and line.command.startswith("berth simulate ") and code == 3
        assert is_valid_no or code == line.want_code, f"{line.command}: {errors}"
        if line.want is not None and masked(output) != masked(line.want):
            markdown.correct(self._document, line.command, line.want, output)

    async def _serve(self, example: str, *, driver: bool) -> str:
        """Start a server that runs until the end of the page, and return its address."""
        if example == _NEEDS_A_PROCESS:
            _, address = self._stack.enter_context(process.serving(cluster=ROOT / example))
            return address
        return await self._stack.enter_async_context(serving(str(ROOT / example), driver=driver))

    def _do(self, command: str) -> tuple[int, str, str]:
        """Run a command in bash if it uses shell syntax, and in this process otherwise."""
        if not set(command) & _OF_SHELLS:
            result = berth(*shlex.split(command)[1:], BERTH_SERVER=self._environment["BERTH_SERVER"])
            return result.exit_code, result.stdout, result.stderr
        done = subprocess.run(  # noqa: S603 - what we print ourselves
            ["/bin/bash", "-ec", command],
            env=self._environment,
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout, done.stderr


WITH_LINES: Final = [
    document
    for document in markdown.documents()
    if any(not line.command.startswith(_SERVER) for line in lines(document))
    # These need a plugin and grpcurl. tests/unit/plugins and tests/e2e/test_grpcurl_lines.py run them.
    and document.name not in {"write-a-plugin.md", "first-run.md"}
]


@pytest.fixture
async def page(document: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Page]:
    """A Page that serves its example cluster as `make run` does, but with the clock stopped."""
    monkeypatch.chdir(ROOT)
    # On a busy machine a group's evaluation would pause, and replay skips a decision during which the state changed.
    monkeypatch.setattr(steps, "STEP_SECONDS", float("inf"))
    async with AsyncExitStack() as stack:
        opened = Page(document, stack, tmp_path)
        await opened.run(Line(_SERVER + _CLUSTERS.get(document.name, _QUICKSTART), None))
        yield opened


@pytest.mark.costly
@pytest.mark.parametrize("document", sampled([pytest.param(path, id=markdown.name_of(path)) for path in WITH_LINES]))
async def test_every_line_works_as_printed(page: Page, document: Path) -> None:
    async with asyncio.timeout(LIMIT_SECONDS):
        for line in lines(document):
            await page.run(line)


def test_there_are_lines_to_try() -> None:
    assert {path.name for path in WITH_LINES} >= {"README.md", "cli.md", "first-gang.md"}
