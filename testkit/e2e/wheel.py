"""Tests installs of the wheel, of a git URL and by the lines of the docs: `make test-wheel`. Needs a package index."""

import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

from berth.channel import DEFAULT_TARGET
from berth.extras import missing
from testkit.chart.binaries import obtain
from testkit.e2e import install_lines
from testkit.e2e.process import DEADLINE, environment, serving, short_directory
from testkit.files.markdown import examples
from testkit.paths import ROOT
from testkit.plugins.installing import EXAMPLE
from testkit.ui.browser import ui

OF_THE_SERVER = {"numpy", "aiohttp", "uvloop"}


def main() -> None:
    """Go from `pip install` to a score in three lines of Python, and from the `cli` extra to `berth why`."""
    program = examples("reference/sdk", "python")[0]
    assert len([line for line in program.splitlines() if line]) == 3
    with short_directory() as home, serving() as (_, address):
        _run(ROOT, sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", home)
        (wheel,) = home.glob("*.whl")
        _run(home, sys.executable, "-m", "venv", ".")

        installed = _install(home, str(wheel))
        chosen = _run(home, "bin/python", "-c", program.replace(DEFAULT_TARGET, address))
        assert chosen.startswith("gpu-"), chosen
        assert missing("berth", "cli") in _run(home, "bin/berth", want_code=1)
        assert missing("berth-server", "server") in _run(home, "bin/berth-server", want_code=1)
        sys.stdout.write(f"wheel: {', '.join(installed)}\nthree lines of Python: {chosen}")

        _install(home, f"{wheel}[cli]")
        why = ("bin/berth", "why", "finetune-large", "-n", "data")
        said = _run(home, *why, "--server", address)
        assert "InsufficientCapacity" in said, said
        assert missing("berth-server", "server") in _run(home, "bin/berth-server", "serve", want_code=1)
        assert missing("this", "server") in _run(home, *why, "--cluster", ".", want_code=1)
        assert "<h2>Filters</h2>" in _run(home, "bin/berth", "explain", *why[2:], "--server", address, "--html")
        assert missing("this", "ui") in _run(home, "bin/berth", "ui", want_code=1)
        sys.stdout.write(f"wheel[cli], berth why:\n{said}")

        _run(home, "bin/pip", "install", "--no-compile", f"{wheel}[ui]")
        _check_ui(home, address)
        sys.stdout.write("wheel[ui]: serves its pages\n")

        _run(home, "bin/pip", "install", "--no-compile", f"{wheel}[cli,server]")
        comments = "from berth_server.rpc.reflection import _comments_by_file; print(_comments_by_file())"
        assert "Pop takes the next items" in _run(home, "bin/python", "-c", comments)
        sys.stdout.write(f"wheel[cli,server], Berth's chart on the demo:\n{_first_run(home)}")
        _run(home, "bin/pip", "uninstall", "--yes", "berth-scheduler")
        _run(home, "bin/pip", "install", "--no-compile", _git_requirement(home))
        sys.stdout.write(f"git URL, Berth's chart on the demo:\n{_first_run(home)}")

    lines = install_lines.documented()
    assert any(".whl" in line for line in lines), lines
    for line in lines:
        sys.stdout.write(f"{line}\n  kubectl berth why -A: {install_lines.install_and_ask(line).splitlines()[0]}\n")
    sys.stdout.write(f"the example plugin, pytest:\n{_install_and_test_plugin()}")


def _install_and_test_plugin() -> str:
    """Follow "Write a plugin" in a new folder."""
    install = examples("tasks/write-a-plugin", "sh")[0].replace("python3", shlex.quote(sys.executable))
    with short_directory() as home:
        folder = shutil.copytree(EXAMPLE, home / "plugin")
        _run(folder, "sh", "-ec", install.replace("PATH/TO/berth", str(install_lines.clone(home))))
        return _run(folder, ".venv/bin/pytest", "-q")


def _git_requirement(home: Path) -> str:
    """Return the documented git URL. The pip of a new environment is older, and stricter, than that of pipx."""
    (requirement,) = {word for line in install_lines.documented() for word in shlex.split(line) if "git+" in word}
    return requirement.replace("$PWD", str(install_lines.clone(home)))


def _first_run(home: Path) -> str:
    """In an empty directory, start `berth demo`, and simulate the output of `helm template` on it."""
    berth, address = home / "bin" / "berth", f"unix://{home}/demo.sock"
    chart = _run(ROOT, obtain().helm, "template", "berth", "charts/berth")
    with short_directory() as empty:
        assert _run(empty, berth, "--version").startswith("berth, version ")
        command, variables = (berth, "demo", "--listen", address), environment() | {"PYTHONPATH": ""}
        with subprocess.Popen(command, cwd=empty, env=variables, stdout=subprocess.DEVNULL) as demo:
            try:
                asking, end = (berth, "--server", address), time.monotonic() + DEADLINE
                while subprocess.run((*asking, "get", "nodes"), capture_output=True, check=False).returncode:
                    assert demo.poll() is None
                    assert time.monotonic() < end
                said = _run(empty, *asking, "simulate", "-f", "-", "--exit-code", given=chart)
            finally:
                demo.send_signal(signal.SIGTERM)
    assert demo.returncode == 0
    assert "Deployment default/berth: 2 of 2 fit" in said, said
    return said


def _check_ui(home: Path, address: str) -> None:
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
    with ui("ui", "--server", address, program=home / "bin" / "berth") as served:
        for url in (served.url, *(f"{served.origin}/static/berth.{each}" for each in ("css", "js", "svg"))):
            with browser.open(url) as response:
                assert response.read(), url


def _install(home: Path, requirement: str) -> list[str]:
    _run(home, "bin/pip", "install", "--no-compile", requirement)
    names = [
        line.partition("==")[0].replace("_", "-") for line in _run(home, "bin/pip", "list", "--format=freeze").split()
    ]
    assert OF_THE_SERVER.isdisjoint(names), names
    return names


def _run(folder: Path, *command: str | Path, want_code: int = 0, given: str = "") -> str:
    """Return the standard output of a command, or the standard error of one that is meant to fail."""
    variables = environment() | {"PYTHONPATH": ""}
    done = subprocess.run(command, cwd=folder, env=variables, input=given, capture_output=True, text=True, check=False)
    assert done.returncode == want_code, f"{command}: {done.stdout}{done.stderr}"
    return done.stderr if want_code else done.stdout


if __name__ == "__main__":
    main()
