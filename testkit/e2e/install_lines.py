"""Runs each `pipx install` and `uv tool install` line of the docs as printed, and then `kubectl berth why`."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from testkit.chart.binaries import obtain
from testkit.cluster.kubeconfigs import kubeconfig
from testkit.e2e.process import environment, short_directory
from testkit.fakes.static_api import CAUSE, static_api
from testkit.files import markdown
from testkit.paths import ROOT

_INSTALLS: Final = re.compile(r"^(?:\$ )?([^#\n]*\b(?:pipx|uv tool) install [^#\n]*)", re.MULTILINE)
_SOURCES: Final = ("client", "server", "tools", "pyproject.toml", "README.md", "LICENSE", ".gitignore")


def documented() -> list[str]:
    """Return the distinct install lines of all pages, without their comments."""
    pages = (page.read_text(encoding="utf-8") for page in markdown.documents())
    blocks = (block for page in pages for block in markdown.blocks(page, "sh", "console", "text"))
    return sorted({line.strip() for block in blocks for line in _INSTALLS.findall(block)})


def clone(home: Path) -> Path:
    """Commit the working tree to a new repository and clone that, so that the test sees uncommitted changes."""
    git = ("git", f"--git-dir={home}/origin", "--work-tree=.", "-c", "user.name=test", "-c", "user.email=t@example.com")
    for command in (
        ("git", "init", "--quiet", "--bare", f"{home}/origin"),
        (*git, "add", *_SOURCES),
        (*git, "commit", "--quiet", "--no-gpg-sign", "--message=Sources"),
        ("git", "clone", "--quiet", f"{home}/origin", f"{home}/berth"),
    ):
        subprocess.run(command, cwd=ROOT, check=True)
    return home / "berth"


def install_and_ask(line: str) -> str:
    """Run the line in a new clone, delete that, and return the answer of the kubectl plugin."""
    with short_directory() as home, static_api() as api:
        programs, ours = home / "bin", Path(sys.executable).parent
        programs.mkdir()
        for program in (ours / "pipx", ours / "uv", obtain().kubectl):
            (programs / program.name).symlink_to(program)
        variables = environment() | {
            "PATH": f"{programs}{os.pathsep}{os.defpath}",
            "PYTHONPATH": "",
            "KUBECONFIG": kubeconfig(home, {"server": api.url}, me={}),
            "PIPX_HOME": f"{home}/pipx",
            "PIPX_BIN_DIR": str(programs),
            "PIPX_MAN_DIR": f"{home}/man",
            "UV_TOOL_DIR": f"{home}/uv",
            "UV_TOOL_BIN_DIR": str(programs),
            "UV_PYTHON": sys.executable,
        }
        sources = clone(home)
        _shell(line, sources, variables)
        shutil.rmtree(sources)
        # With --context, the plugin does not look for a server that the developer may be running.
        answer = _shell("kubectl berth why -A --context me", home, variables | {"XDG_CONFIG_HOME": str(home)})
    assert CAUSE in answer, answer
    return answer


def _shell(line: str, folder: Path, variables: dict[str, str]) -> str:
    command = ("/bin/sh", "-ec", line)
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
    return done.stdout
