"""Runs the `berth` command in the test's own process, on a cluster file or against a server."""

import asyncio
import json
import re
from pathlib import Path
from typing import Any, Final

from click.testing import CliRunner, Result

from berth.cli import main

NO_FILE = {
    "BERTH_CONFIG": None,
    "BERTH_CONTEXT": None,
    "BERTH_SERVER": None,
    "BERTH_NAMESPACE": None,
    "KUBECONFIG": None,
    "KUBERNETES_SERVICE_HOST": None,
    "HOME": "/nowhere",
    "XDG_CONFIG_HOME": None,
}
_MASKS: Final = (
    (r"generation \d+", "generation N"),
    (r"\b(\d+) decisions: \1 identical", "all identical"),
    (r"\bid [0-9a-f-]{32,36}", "id ID"),
)


def berth(*arguments: str, text: str | None = None, program: str = "berth", **environment: Any) -> Result:
    """Run the CLI, ignoring the developer's own Berth settings."""
    return CliRunner(env={**NO_FILE, **environment}).invoke(main, arguments, input=text, prog_name=program)


class Cluster:
    """A cluster in a file. Its clock is stopped at the newest heartbeat."""

    def __init__(self, folder: Path, *objects: dict[str, Any]) -> None:
        self.path = folder / "cluster.json"
        self.path.write_text("\n".join(json.dumps({"apiVersion": _version(each), **each}) for each in objects))

    def ask(self, *arguments: str, text: str | None = None) -> Result:
        """Run a command on this cluster, in namespace `ns`."""
        return berth(*arguments, "-n", "ns", "--cluster", str(self.path), text=text)


def _version(thing: dict[str, Any]) -> str:
    return "v1" if thing["kind"] in ("Pod", "Node") else "kruntimes.io/v1alpha1"


class Terminal:
    """Runs commands without blocking the event loop of the in-process server."""

    def __init__(self, target: str) -> None:
        self._target = target

    async def __call__(self, *arguments: str, text: str | None = None) -> Result:
        """Run a command in a thread."""
        return await asyncio.to_thread(berth, *arguments, text=text, BERTH_SERVER=self._target, BERTH_NAMESPACE="ns")


def masked(text: str) -> str:
    """Mask the values that differ from run to run."""
    for pattern, word in _MASKS:
        text = re.sub(pattern, word, text)
    return text.rstrip()


def ask_about(cluster, command, *manifests):
    """Run a command with the manifests on standard input."""
    return cluster.ask(*command.split(), "-f", "-", text="\n".join(map(json.dumps, manifests)))
