"""The metrics and the default plugins that a running server reports."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import Final

from prometheus_client.parser import text_string_to_metric_families

import berth
from testkit.programs.ports import free_port
from tools.compat.snapshot import ROOT, Surface

_TIMEOUT: Final = 60
_OPEN_LABELS: Final = {"version", "revision", "python", "grpcio", "grpc_service", "grpc_method", "grpc_code"}
"""Their values depend on the build, or on the calls that were made."""


def surface() -> Surface:
    """Return each metric with its type, labels and label values, and each plugin with its weight and arguments."""
    with _serving() as (target, metrics_address):
        with berth.SyncClient(target, deadline=_TIMEOUT) as client:
            (profile,) = client.server_info().profiles
        with closing(HTTPConnection(metrics_address, timeout=_TIMEOUT)) as connection:
            connection.request("GET", "/metrics")
            found = dict(_metrics(connection.getresponse().read().decode()))
    for plugin in profile.plugins:
        found[f"plugin {plugin.name}"] = f"weight {plugin.weight}"
        found |= {f"plugin {plugin.name} {name}": value for name, value in plugin.arguments.items()}
    return found


def _metrics(text: str) -> Iterator[tuple[str, str]]:
    for family in text_string_to_metric_families(text):
        if family.name.endswith("_created") or family.name.startswith("process_"):
            continue  # prometheus_client adds these, the latter only on Linux
        path = f"metric {family.name}{'_total' if family.type == 'counter' else ''}"
        yield path, family.type
        for sample in family.samples:
            for label, value in sample.labels.items():
                yield f"{path} {label}", "label"
                if label not in _OPEN_LABELS:
                    yield f"{path} {label} ={value}", "value"


@contextmanager
def _serving() -> Iterator[tuple[str, str]]:
    """Serve the quickstart cluster on free loopback ports, and yield the addresses of gRPC and the metrics."""
    metrics_address = f"127.0.0.1:{free_port()}"
    command = [sys.executable, "-m", "berth_server", "serve", "--cluster", str(ROOT / "examples" / "quickstart.yaml")]
    command += ["--listen=127.0.0.1:0", f"--metrics-listen={metrics_address}", "--log-format=json", "--driver=off"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("BERTH_")}
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as server:  # noqa: S603 - our own server
        try:
            assert server.stdout is not None
            serving = next((line for line in map(json.loads, server.stdout) if line["msg"] == "serving"), None)
            if serving is None:
                raise SystemExit("compat: berth-server did not start")
            yield serving["listen"][0], metrics_address
        finally:
            server.kill()
