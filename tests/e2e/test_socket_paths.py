"""A server and a client understand the address of a unix socket alike."""

import pytest

from testkit.cli import berth
from testkit.e2e.process import process, short_directory
from testkit.paths import QUICKSTART


@pytest.mark.parametrize(
    ("name", "want_file"),
    [
        pytest.param("a%20b.sock", "a b.sock", id="an escape"),
        pytest.param("a%2520.sock", "a%20.sock", id="an escaped percent sign"),
        pytest.param("b.sock", "b.sock", id="plain"),
    ],
)
def test_the_given_the_logged_and_the_relative_address_reach_the_server(monkeypatch, name, want_file):
    with short_directory() as folder:
        flags = "--cluster", str(QUICKSTART), "--metrics-listen", "off", "--log-format", "json"
        with process(*flags, "--listen", f"unix://{folder}/{name}") as server:
            logged = server.until_serving()
            assert (folder / want_file).is_socket()
            monkeypatch.chdir(folder)
            for address in (f"unix://{folder}/{name}", logged, f"unix://./{name}"):
                result = berth("get", "nodes", "--server", address)
                assert result.exit_code == 0, (address, result.output)
            monkeypatch.undo()
