"""The test kit's map lists the modules at its top."""

import re

import testkit
from testkit.paths import ROOT


def test_each_loose_module_of_the_test_kit_has_a_line():
    listed = re.findall(r"^- `(\w+)`:", testkit.__doc__, re.MULTILINE)
    assert listed == sorted(path.stem for path in (ROOT / "testkit").glob("[!_]*.py"))
