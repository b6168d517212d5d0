"""Helpers that run the CLI on a cluster file written by the test, instead of against a server."""

import json
from pathlib import Path
from typing import Any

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
