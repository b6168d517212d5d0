"""The harness of Kubernetes' integration tests lets no failure, and no test that did not run, go unnoticed."""

from pathlib import Path

import pytest

from testkit.cluster.integration import source
from testkit.cluster.integration.edits import MODULE, Edit, edited
from testkit.cluster.integration.expectations import Entry, Expectations, Failure, Pattern, load
from testkit.cluster.integration.report import Report
from testkit.cluster.integration.results import FAIL, PASS, SKIP, Finished, Result, parse
from testkit.cluster.integration.runner import Selected, select
from testkit.programs.cache import UnavailableError

DIFFERENCES = Path(__file__).parents[2] / "docs" / "reference" / "differences.md"


@pytest.mark.parametrize(
    ("pattern", "name", "want_match"),
    [
        pytest.param("a:TestX", "a:TestX/one/two", True, id="a test includes its subtests"),
        pytest.param("a:TestX", "a:TestXY", False, id="not a longer name"),
        pytest.param("a:*", "a/b:TestX", False, id="not a package below"),
        pytest.param("a/*:*/*off*", "a/b:TestX/gate_off/one", True, id="stars in each part"),
        pytest.param("a:TestX/one", "a:TestX/one_more", False, id="not a longer subtest"),
        pytest.param("a:*/one", "a:TestX/two/one", False, id="the star of a test is no subtest"),
        pytest.param("a:TestX/*", "a:TestX/f(x)", True, id="any subtest"),
        pytest.param("a:TestX/f(.)", "a:TestX/f(x)", False, id="no regular expression"),
        pytest.param("a:TestX/*one", "a:TestX", False, id="not the parent"),
    ],
)
def test_patterns(pattern, name, want_match):
    assert Pattern(pattern).matches(name) == want_match


@pytest.mark.parametrize(
    ("entry", "want_error"),
    [
        pytest.param('tests = ["a:TestX"]', "reason", id="no reason"),
        pytest.param('reason = "r"\ntests = ["TestX"]', r"fails\[0\].tests\[0\]", id="no package"),
        pytest.param('reason = "r"\ntests = ["a:TestX/with space"]', r"fails\[0\].tests\[0\]", id="a space"),
        pytest.param('reason = "r"\ntests = []\ntest = []', "unknown field", id="a misspelled key"),
    ],
)
def test_a_mistake_in_the_list_is_named(tmp_path, entry, want_error):
    path = tmp_path / "list.toml"
    path.write_text(f"total = 1\n[[fails]]\n{entry}\n")
    with pytest.raises(ValueError, match=f"list.toml: .*{want_error}"):
        load(path)


def test_the_manual_has_each_failure_and_the_count():
    expectations = load()
    page = " ".join(DIFFERENCES.read_text().split())
    assert [entry.reason for entry in expectations.fails if entry.reason not in page] == []
    passing = expectations.total - len(expectations.failure_patterns())
    assert f"passes {passing} of the {expectations.total} " in page
    readme = " ".join((DIFFERENCES.parents[2] / "README.md").read_text().split())
    assert f"passes {passing} of {expectations.total} " in readme


OUTPUT = """\
=== RUN   TestX
    process.go:44: the scheduler's log: /shared
=== RUN   TestX/one
    process.go:44: the scheduler's log: /own
    x_test.go:10: first line
        second line
    server.go:20: I0102 03:04:05.678] a line of the API server
=== RUN   TestX/two/three
=== NAME  TestX/one
    x_test.go:11: later
--- FAIL: TestX (1.00s)
    --- FAIL: TestX/one (0.50s)
    --- PASS: TestX/two/three (0.50s)
FAIL
"""


def test_only_tests_without_subtests_count():
    messages = ("x_test.go:10: first line second line", "x_test.go:11: later")
    want_results = [Result("a:TestX/one", FAIL, messages, "/own"), Result("a:TestX/two/three", PASS, (), "/shared")]
    assert parse("a:TestX", OUTPUT, 1) == Finished("a:TestX", want_results)


def test_a_parent_counts_if_it_fails_alone():
    finished = parse("a:TestX", OUTPUT.replace("FAIL: TestX/one", "PASS: TestX/one"), 1)
    assert finished.results[0] == Result("a:TestX", FAIL, (), "/shared")


@pytest.mark.parametrize(
    ("output", "exit_code", "subtests", "want_crash"),
    [
        pytest.param(OUTPUT + "panic: boom\n", 2, "", "panic: boom", id="a panic after a failure"),
        pytest.param("=== RUN   TestX\npanic: test timed out\n", 2, "", "panic: test timed out", id="time-out"),
        pytest.param(OUTPUT, None, "", "did not end in time", id="killed by the harness"),
        pytest.param("=== RUN   TestX\n", -9, "", "exit code -9", id="killed by the kernel"),
        pytest.param("PASS\n", 0, "", "exit code 0", id="nothing ran"),
        pytest.param("--- PASS: TestX (0.00s)\n", 0, "typo", "no subtest matches typo", id="nothing selected"),
    ],
)
def test_a_test_that_did_not_run_to_its_end(output, exit_code, subtests, want_crash):
    assert want_crash in parse("a:TestX", output, exit_code, subtests).crash


def problems_of(
    outcomes, *, not_run=(), fails=(), by_timing=False, total=None, control=False, others=(), log="/log", **fields
):
    """Return the problems of a run of a:TestX, whose subtests have these outcomes."""
    if total is None:
        total = sum(outcome != SKIP for outcome in outcomes.values())
    expectations = Expectations(total, [Entry("why", list(not_run))], [Failure("why", list(fails), by_timing)])
    results = [Result(f"a:TestX/{name}", outcome, (), log) for name, outcome in outcomes.items()]
    report = Report(expectations, ["a:TestX", *others], [Finished("a:TestX", results, **fields)], control=control)
    return [problem.splitlines()[0] for problem in report.problems()]


@pytest.mark.parametrize(
    ("outcomes", "given", "want_problem"),
    [
        pytest.param({"one": PASS}, {}, None, id="a pass"),
        pytest.param({"one": PASS}, {"log": ""}, "without a running scheduler", id="a pass that proves nothing"),
        pytest.param({"one": FAIL}, {}, "a:TestX/one failed", id="a failure"),
        pytest.param({"one": FAIL}, {"fails": ["a:TestX/one"]}, None, id="a listed failure"),
        pytest.param({"one": PASS}, {"fails": ["a:TestX/one"]}, "passed, but is listed", id="it passes"),
        pytest.param({"one": PASS}, {"fails": ["a:TestX/one"], "by_timing": True}, None, id="it may pass"),
        pytest.param({"one": PASS}, {"fails": ["a:TestX/one"], "control": True}, None, id="it passes in the control"),
        pytest.param({"one": FAIL}, {"fails": ["a:TestX/one"], "control": True}, "failed", id="a failed control"),
        pytest.param({"one": FAIL, "two": FAIL}, {"fails": ["a:TestX"]}, "matches 2 tests", id="one name for two"),
        pytest.param({"one": PASS}, {"fails": ["a:TestX/gone"]}, "matches 0 tests", id="a failure is gone"),
        pytest.param({"one": PASS}, {"fails": ["a:TestGone"]}, "matches 0 tests", id="its top-level test is gone"),
        pytest.param({"one": PASS}, {"fails": ["a:TestX/two"], "is_whole": False}, None, id="it was not selected"),
        pytest.param({"one": PASS, "two": SKIP}, {}, "skipped itself", id="a skip"),
        pytest.param({"one": PASS, "two": SKIP}, {"not_run": ["a:TestX/two"]}, None, id="a listed skip"),
        pytest.param({"one": PASS}, {"not_run": ["a:TestX/one"]}, "ran, but is listed", id="it was not skipped"),
        pytest.param({"one": PASS}, {"not_run": ["a:TestX/gone"]}, "matches no test", id="a subtest is gone"),
        pytest.param({"one": PASS}, {"not_run": ["b:*"]}, "matches no test", id="a package is gone"),
        pytest.param({"one": PASS}, {"not_run": ["a:*/two"], "others": ["a:TestY"]}, None, id="another may have it"),
        pytest.param({"one": PASS}, {"total": 2}, "1 tests ran", id="too few"),
        pytest.param({"one": PASS}, {"total": 2, "others": ["a:TestY"]}, None, id="a part has no total"),
        pytest.param({"one": SKIP}, {"not_run": ["a:TestX/one"]}, "no test ran", id="all skipped"),
        pytest.param({"one": FAIL}, {"fails": ["a:TestX/one"], "crash": "boom"}, "boom", id="a crash is not expected"),
    ],
)
def test_problems(outcomes, given, want_problem):
    problems = problems_of(outcomes, **given)
    if want_problem is None:
        assert problems == []
    else:
        (problem,) = problems
        assert want_problem in problem


TESTS = ["a:TestX", "a:TestY", "a/b:TestX"]


@pytest.mark.parametrize(
    ("only", "want_selected"),
    [
        pytest.param("", [Selected(test) for test in TESTS], id="all"),
        pytest.param("a/b", [Selected("a/b:TestX")], id="a package"),
        pytest.param("X", [Selected("a:TestX"), Selected("a/b:TestX")], id="a test in any package"),
        pytest.param("a:X/one/two Y", [Selected("a:TestX", "one/two"), Selected("a:TestY")], id="two words"),
        pytest.param("Y/CPG:_true", [Selected("a:TestY", "CPG:_true")], id="a colon in a subtest"),
    ],
)
def test_selection(only, want_selected):
    assert select(TESTS, only) == want_selected


@pytest.mark.parametrize(
    ("only", "want_error"),
    [
        pytest.param("X Z", "Z names no test", id="no such test"),
        pytest.param("(", "not a regular expression", id="no pattern"),
        pytest.param("Y/one Y/two", "two words name a:TestY", id="twice"),
    ],
)
def test_a_wrong_selection(only, want_error):
    with pytest.raises(ValueError, match=want_error):
        select(TESTS, only)


FILES = {"a/x_test.go": "import (\n)\nfunc TestX(t *testing.T) { old() }\n", "b/y.go": "import (\n)\nold()\n"}


def test_an_edit_changes_its_files_and_imports_the_swap():
    want_text = f'import ("{MODULE}/swap"\n)\nfunc TestX(t *testing.T) {{ swap.New() }}\n'
    assert edited(FILES, [Edit("a/*", "old", "swap.New")]) == FILES | {"a/x_test.go": want_text}


@pytest.mark.parametrize("edit", [Edit("a/*", "gone", ""), Edit("moved/*", "old", "")], ids=["text", "file"])
def test_an_edit_that_matches_nothing_is_named(edit):
    with pytest.raises(UnavailableError) as raised:
        edited(FILES, [edit])
    assert f"nothing in {edit.files} matches {edit.old}" in str(raised.value)


def test_tests_are_found_in_test_files():
    assert source.tests_in(FILES | {"a/helper.go": "func TestHelper(t *testing.T) {}"}) == ["a:TestX"]
