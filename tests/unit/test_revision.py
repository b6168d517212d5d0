"""A build names the commit that it was made from, by whichever way it was made."""

import os
import runpy
import shutil
import subprocess
import sys

import pytest

from testkit.paths import ROOT

pytestmark = pytest.mark.programs
FILES = ("pyproject.toml", "README.md", "LICENSE", "client/berth/revision.py", "tools/stamp_revision.py")
COMMIT = "git init -q; git add .; git -c user.name=t -c user.email=t@example.com commit -q --no-gpg-sign -m t"
WHEEL = "$PYTHON -m hatchling build -t wheel -d $OUT; $PYTHON -m zipfile -e $OUT/*.whl $OUT"
UNPACKED = "$PYTHON -m hatchling build -t sdist -d $OUT; cd $OUT; tar xf *.tar.gz; cd berth_*/"


@pytest.mark.parametrize(
    ("script", "package", "want"),
    [
        pytest.param("true", "tree/client", "{}", id="checkout"),
        pytest.param("git tag v1", "tree/client", "{}", id="tagged"),
        pytest.param("echo >> LICENSE", "tree/client", "{}-dirty", id="changed checkout"),
        pytest.param(WHEEL, "out", "{}", id="wheel"),
        pytest.param(f"echo >> LICENSE; {WHEEL}", "out", "{}-dirty", id="wheel of a changed tree"),
        pytest.param(f"{UNPACKED}; {WHEEL}", "out", "{}", id="wheel of the source archive"),
        pytest.param(f"rm -rf .git; {WHEEL}", "out", "", id="no repository"),
        pytest.param("cp -r client vendor", "tree/vendor", "", id="a copy inside another project"),
    ],
)
def test_the_revision(script, package, want, tmp_path):
    tree = tmp_path / "tree"
    for name in FILES:
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tree / name)
    variables = os.environ | {"PYTHON": sys.executable, "OUT": str(tmp_path / "out")}
    command = ["/bin/sh", "-ec", f"{COMMIT}; git rev-parse HEAD; {script}"]
    commit, *_ = subprocess.check_output(command, cwd=tree, env=variables, text=True).split()  # noqa: S603
    assert runpy.run_path(str(tmp_path / package / "berth/revision.py"))["revision"]() == want.format(commit)
