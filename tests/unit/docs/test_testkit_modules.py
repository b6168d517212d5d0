"""The page on testing lists the modules at the top of the test kit."""

from testkit.files import markdown
from testkit.paths import ROOT


def test_each_loose_module_of_the_test_kit_has_a_line():
    page = (ROOT / "docs" / "contributing" / "testing.md").read_text(encoding="utf-8")
    listed = [name for name, _ in markdown.table(page, "module", "job")]
    assert listed == sorted(path.stem for path in (ROOT / "testkit").glob("[!_]*.py"))
