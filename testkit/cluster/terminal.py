"""Runs the commands of the manual on a test cluster, with the real kubectl and helm."""

import asyncio
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from testkit.chart.binaries import MISSING, find
from testkit.cluster.processes import Cluster
from testkit.files import markdown
from testkit.programs.needs import skip

_PATIENCE: Final = 90.0
_AGE: Final = re.compile(r"\b(\d+[ms])+\b")


class Terminal:
    """A shell in a folder that has the examples, as a clone does."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        tools = find() or skip(MISSING)
        (folder / "examples").symlink_to(markdown.ROOT / "examples")
        self._folder = folder
        self.environment = {
            "HOME": str(folder),
            "KUBECONFIG": str(cluster.kubeconfig()),
            "PATH": f"{Path(sys.executable).parent}:{tools.kubectl.parent}:{os.environ['PATH']}",
        }

    async def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script in a thread, so that a server in this process keeps scheduling."""
        command = ["/bin/bash", "-ec", script]
        return await asyncio.to_thread(
            subprocess.run, command, cwd=self._folder, env=self.environment, capture_output=True, text=True, check=False
        )

    async def output(self, script: str) -> str:
        """Return what a script prints. It must succeed."""
        done = await self.run(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def running(self, command: str) -> Iterator[None]:
        """Keep a command running during the block, as in a second terminal."""
        with subprocess.Popen(
            ["/bin/bash", "-c", f"exec {command}"], cwd=self._folder, env=self.environment
        ) as started:
            try:
                yield
            finally:
                started.kill()

    async def follow(self, page: Path) -> None:
        """Run the `console` blocks of a page. A `get` is repeated until the cluster has got that far."""
        blocks = markdown.blocks(await asyncio.to_thread(page.read_text, encoding="utf-8"), "console")
        assert blocks
        for command, shown in markdown.transcript("".join(blocks)):
            deadline = time.monotonic() + (_PATIENCE if " get " in command else 0)
            while _words((done := await self.run(command)).stdout) != _words(shown) and time.monotonic() < deadline:
                await asyncio.sleep(0.5)
            assert done.returncode == 0, f"{command}\n{done.stderr}"
            if _words(done.stdout) != _words(shown):
                markdown.correct(page, command, shown, done.stdout)


def _words(output: str) -> list[str]:
    """Leave out the ages, and the widths of columns that depend on them."""
    return _AGE.sub("AGE", output).split()
