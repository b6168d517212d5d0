"""Runs the fast tests on the other Pythons of this machine, from the oldest that is supported on.

Each gets a virtual environment of its own from the same lock. What is tested is for the tests to say, and what is
installed for the machine: nothing is downloaded but packages, and where there is no other Python one line says so.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

OLDEST: Final = (3, 11)
ROOT: Final = Path(__file__).parents[1]
FAST: Final = "not (slow or cluster or programs or e2e)"

Minor = tuple[int, int]


def main() -> int:
    """Test on each, or on the newest alone; return how many failed."""
    parser = argparse.ArgumentParser(prog="python -m testkit.pythons", description=__doc__)
    parser.add_argument("--newest", action="store_true", help="on the newest one alone")
    others = sorted(found().items())
    failed = 0
    for version, python in others[-1:] if parser.parse_args().newest else others:
        _say(f"testing on Python {_name(version)}")
        failed += not _tested(version, python)
    if not others:
        _say(f"skipped: no other Python from {_name(OLDEST)} on than {_name(_own())} is here")
        failed += "CI" in os.environ  # where nothing may be skipped
    return failed


def found() -> dict[Minor, Path]:
    """Return the Pythons of this machine by version, but for that which runs this."""
    versions: dict[Minor, Path] = {}
    for python in _candidates():
        version = _version_of(python)
        if version is not None and OLDEST <= version != _own():
            versions.setdefault(version, python)
    return versions


def _candidates() -> Iterator[Path]:
    """Yield what may be one: on the path, and installed by pyenv, which puts nothing on it but what is switched on."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    folders = [Path(each) for each in os.environ.get("PATH", "").split(os.pathsep) if each]
    for folder in [*folders, *sorted(pyenv.glob("versions/*/bin"))]:
        yield from (folder / name for name in (f"python3.{minor}" for minor in range(OLDEST[1], 30)))


def _version_of(python: Path) -> Minor | None:
    """Return its version; None: there is none, or it does not run, as a shim of pyenv may not.

    Whatever is on the path of who runs this may be run.
    """
    if not os.access(python, os.X_OK):
        return None
    ask = "import sys; print(*sys.version_info[:2], sys.version_info.releaselevel)"
    answer = subprocess.run([python, "-c", ask], capture_output=True, text=True, check=False)
    if answer.returncode:
        return None
    major, minor, level = answer.stdout.split()
    return (int(major), int(minor)) if level == "final" else None


def _tested(version: Minor, python: Path) -> bool:
    folder = ROOT / ".venv-pythons" / _name(version)
    own, uv = folder / "bin" / "python", Path(sys.executable).parent / "uv"
    steps: list[list[str | Path]] = [
        [uv, "venv", "--quiet", "--allow-existing", "--python", python, folder],
        [uv, "pip", "sync", "--quiet", "--python", own, "--require-hashes", "requirements/dev.lock"],
        [uv, "pip", "install", "--quiet", "--python", own, "--no-deps", "--no-build-isolation", "--editable", "."],
        [own, "-m", "pytest", "-q", "-n", "auto", "-p", "no:cacheprovider", "-m", FAST],
    ]
    return all(subprocess.run(step, cwd=ROOT, check=False).returncode == 0 for step in steps)


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def _own() -> Minor:
    return sys.version_info[:2]


def _name(version: Minor) -> str:
    return ".".join(map(str, version))


if __name__ == "__main__":
    sys.exit(main())
