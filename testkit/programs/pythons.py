"""Runs the fast tests on every other supported Python version that is installed on this machine.

Each version gets its own virtual environment from the same lock file. Only packages are downloaded, never an
interpreter. If no other Python is installed, it prints one line and skips the tests, which is a failure in CI.

With `--lowest`, it keeps this Python, and takes the lowest version of each dependency in place of the lock file.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

OLDEST: Final = (3, 11)
ROOT: Final = Path(__file__).parents[2]
FAST: Final = "not (slow or cluster or programs or e2e)"

SAMPLE: Final = ("-p", "testkit.first_cases", "tests/unit", "tests/compat")
"""What `make test-all` has time for. It leaves out the random tests, which check algorithms and not the interpreter."""

_UV: Final = Path(sys.executable).parent / "uv"
_ENVIRONMENTS: Final = ROOT / ".venv-pythons"

Minor = tuple[int, int]
Command = list[str | Path]


def main() -> int:
    """Run the tests on each version, or a sample on the newest. Return the number of versions that failed."""
    parser = argparse.ArgumentParser(prog="python -m testkit.programs.pythons", description=__doc__)
    parser.add_argument("--newest", action="store_true", help="a sample of the tests, on the newest one alone")
    parser.add_argument("--lowest", action="store_true", help="that sample, with the lowest allowed dependencies")
    options = parser.parse_args()
    if options.lowest:
        return int(not _tested_with_lowest())
    only_newest = options.newest
    others = sorted(found().items())
    failed = 0
    for version, python in others[-1:] if only_newest else others:
        _say(f"testing on Python {_name(version)}")
        failed += not _tested(version, python, SAMPLE if only_newest else ())
    if not others:
        _say(f"skipped: no other Python from {_name(OLDEST)} on than {_name(_own())} is here")
        failed += "CI" in os.environ  # CI must not skip tests
    return failed


def found() -> dict[Minor, Path]:
    """Return the installed Pythons by version, except for the version that is running."""
    versions: dict[Minor, Path] = {}
    for python in _candidates():
        version = _version_of(python)
        if version is not None and OLDEST <= version != _own():
            versions.setdefault(version, python)
    return versions


def _candidates() -> Iterator[Path]:
    """Yield possible interpreter paths from PATH and from pyenv, which puts only its active versions on PATH."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    folders = [Path(each) for each in os.environ.get("PATH", "").split(os.pathsep) if each]
    for folder in [*folders, *sorted(pyenv.glob("versions/*/bin"))]:
        yield from (folder / name for name in (f"python3.{minor}" for minor in range(OLDEST[1], 30)))


def _version_of(python: Path) -> Minor | None:
    """Return an interpreter's version, or None if it is missing, a prerelease, or fails, as a pyenv shim can.

    This executes the file: programs on the user's PATH are trusted.
    """
    if not os.access(python, os.X_OK):
        return None
    ask = "import sys; print(*sys.version_info[:2], sys.version_info.releaselevel)"
    answer = subprocess.run([python, "-c", ask], capture_output=True, text=True, check=False)
    if answer.returncode:
        return None
    major, minor, level = answer.stdout.split()
    return (int(major), int(minor)) if level == "final" else None


def _tested(version: Minor, python: Path, selection: tuple[str, ...]) -> bool:
    folder = _ENVIRONMENTS / _name(version)
    own = folder / "bin" / "python"
    return _all_pass(
        [_UV, "venv", "--quiet", "--allow-existing", "--python", python, folder],
        [_UV, "pip", "sync", "--quiet", "--python", own, "--require-hashes", "requirements/dev.lock"],
        *_install_and_test(own, selection),
    )


def _tested_with_lowest() -> bool:
    """Pin what users install to its lowest versions. The tools of the tests may have any version that fits them."""
    folder = _ENVIRONMENTS / "lowest"
    own = folder / "bin" / "python"
    pins = folder / "lowest.txt"
    lowest = ["--resolution", "lowest-direct", "--extra", "all", "pyproject.toml"]
    return _all_pass(
        [_UV, "venv", "--quiet", "--clear", "--python", sys.executable, folder],
        [_UV, "pip", "compile", "--quiet", "--python", own, *lowest, "--output-file", pins],
        [_UV, "pip", "install", "--quiet", "--python", own, "-c", pins, "-r", "pyproject.toml", "--all-extras"],
        *_install_and_test(own, SAMPLE),
    )


def _install_and_test(python: Path, selection: tuple[str, ...]) -> list[Command]:
    return [
        [_UV, "pip", "install", "--quiet", "--python", python, "--no-deps", "--no-build-isolation", "--editable", "."],
        [python, "-m", "pytest", "-q", "-n", "auto", "-p", "no:cacheprovider", "-m", FAST, *selection],
    ]


def _all_pass(*commands: Command) -> bool:
    return all(subprocess.run(command, cwd=ROOT, check=False).returncode == 0 for command in commands)


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def _own() -> Minor:
    return sys.version_info[:2]


def _name(version: Minor) -> str:
    return ".".join(map(str, version))


if __name__ == "__main__":
    sys.exit(main())
