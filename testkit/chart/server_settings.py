"""Reads a rendered chart as the server would: the flags of the container, and the configuration file."""

from pathlib import Path

from berth_server.config.file import Config
from berth_server.config.resolve import resolve
from berth_server.config.settings import Settings
from testkit.chart.rendering import Rendered


def understood(rendered: Rendered, folder: Path, pod_ip: str = "10.0.0.7") -> tuple[Settings, Config]:
    """Parse the rendered configuration file and flags as the server would in its container."""
    file = folder / "berth.yaml"
    file.write_text(rendered.config.replace("/etc/berth/config/scheduler.yaml", str(folder / "scheduler.yaml")))
    (folder / "scheduler.yaml").write_text(rendered.named("ConfigMap", "berth")["data"].get("scheduler.yaml", ""))
    command, *args = rendered.container["args"]
    assert command == "serve"
    flags = dict(each.removeprefix("--").split("=", 1) for each in args)
    assert flags.pop("config") == "/etc/berth/config/berth.yaml"
    flags = {name: value.replace("$(POD_IP)", pod_ip) for name, value in flags.items()}
    return resolve({name.replace("-", "_"): value for name, value in flags.items()} | {"config": str(file)}, {})
