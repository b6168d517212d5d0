"""What a server process writes to its log."""

import json
import socket
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest
import trustme

from berth.revision import revision
from testkit.chart.alerts import scrape
from testkit.e2e.process import COMMAND, DEADLINE, environment, process, serving
from testkit.programs.ports import free_port

pytestmark = pytest.mark.costly
VERSION = version("berth-scheduler")


def test_the_log_the_metric_and_the_command_identify_the_build():
    metrics = f"127.0.0.1:{free_port()}"
    with serving("--metrics-listen", metrics) as (server, address):
        first = json.loads(server.said[0])
        (build,) = (name for name in scrape(metrics) if name.startswith("berth_build_info"))
        command = (Path(COMMAND).with_name("berth"), "version", "--server", address)
        lines = subprocess.check_output(command, env=environment(), text=True).splitlines()  # noqa: S603
    assert (first["version"], first["revision"]) == (VERSION, revision())
    assert f'revision="{revision()}",version="{VERSION}"' in build
    assert [VERSION in line and line.endswith(revision()) for line in lines] == [True, True]


def test_a_client_without_tls_leaves_no_foreign_line(tmp_path):
    pair = str(tmp_path / "pair.pem")
    trustme.CA().issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(pair)
    with serving("--tls-cert-file", pair, "--tls-key-file", pair) as (server, address):
        with socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), DEADLINE) as plain:
            plain.sendall(b"PRI * HTTP/2.0\r\n\r\n")
            plain.recv(100)
        assert server.warnings() == []


def test_a_failed_start_is_json():
    with process("--cluster", "missing.yaml", "--log-format", "json") as server:
        assert server.exit_code() == 1
        assert "missing.yaml" in json.loads(server.stderr())["msg"]


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("import warnings; warnings.warn('odd')", id="a warning"),
        pytest.param("raise ValueError('odd')", id="a crash"),
        pytest.param("import threading; threading.Thread(target=lambda: int('odd')).start()", id="a thread"),
        pytest.param("type('Odd', (), {'__del__': lambda _: int('odd')})()", id="a finalizer"),
        pytest.param("import sys; print('an', 'odd', 'line', file=sys.stderr)", id="a library prints"),
        pytest.param("import sys; sys.stderr.write('odd ' + sys.stderr.encoding)", id="an unfinished line"),
    ],
)
def test_what_bypasses_the_log_is_json_too(statement):
    program = f"from berth_server.observability.log_setup import start_log; start_log('json', 'info'); {statement}"
    done = subprocess.run((sys.executable, "-c", program), capture_output=True, text=True, check=False)  # noqa: S603
    assert "odd" in [json.loads(line)["msg"] for line in (done.stdout + done.stderr).splitlines()][-1]
