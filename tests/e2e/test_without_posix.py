"""The command line needs none of the modules that Windows lacks, and the server says that it does."""

import subprocess
import sys

import pytest

from testkit.cluster.issuer import EXPIRED, VALID, fake_kubectl
from testkit.cluster.kubeconfigs import kubeconfig
from testkit.e2e.process import environment
from testkit.fakes.static_api import CAUSE, static_api

pytestmark = pytest.mark.e2e
# asyncio comes first, because its event loop for Linux needs what is removed.
WITHOUT_POSIX = """
import asyncio, os, socket, sys
sys.modules.update(dict.fromkeys(["uvloop", "fcntl", "resource", "termios"]))
pair, family = socket.socketpair, socket.AF_UNIX
socket.socketpair = lambda: pair(family)
del socket.AF_UNIX, os.fchown
"""
REFRESH = """
from berth_server.kube.client.credentials import Source
print(asyncio.run(Source(sys.argv[1]).read()).authorization)
"""


def run(program, *arguments):
    command = [sys.executable, "-c", WITHOUT_POSIX + program, *arguments]
    return subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)  # noqa: S603 - ours


@pytest.mark.costly
def test_why_answers_from_a_kubeconfig(tmp_path):
    with static_api() as api:
        file = kubeconfig(tmp_path, {"server": api.url}, me={})
        done = run("from berth.cli import main; main()", "why", "-A", "--kubeconfig", file)
    assert (done.returncode, done.stderr) == (0, "")
    assert CAUSE in done.stdout


@pytest.mark.costly
def test_a_token_is_refreshed(tmp_path, monkeypatch):
    fake_kubectl(tmp_path / "bin", monkeypatch)
    user = {"auth-provider": {"name": "oidc", "config": {"id-token": EXPIRED}}}
    done = run(REFRESH, kubeconfig(tmp_path, {"server": "https://unused.invalid"}, me=user))
    assert (done.stdout, done.stderr) == (f"Bearer {VALID}\n", "")


@pytest.mark.parametrize("verb", ["serve", "drive"])
def test_the_server_names_what_it_needs(verb):
    done = run("from berth_server.__main__ import main; main()", verb)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert "WSL" in done.stderr
