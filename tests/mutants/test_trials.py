"""`make mutants` counts a mutant as killed only if a test fails because of it."""

import textwrap

import pytest

from testkit.machine.process import run_module

PROJECT = {
    "prices.py": """
        def total(price):
            while price < 0:
                pass
            return price + 1
    """,
    "test_prices.py": """
        from pathlib import Path

        IMPORT_AT_COLLECTION

        def test_flaky():
            runs = Path(__file__).with_name("runs")
            runs.write_text(runs.read_text() + "." if runs.exists() else ".")
            assert runs.read_text() != ".."

        def test_total():
            from prices import total

            assert total(1) == 2
    """,
    "conftest.py": """
        from pathlib import Path

        from testkit.mutation import forks
        from testkit.mutation.mutant import RandomMutant
        from testkit.mutation.trial import MutantTrials

        def pytest_runtestloop(session):
            forks._SPARE_CPU_SECONDS = 0.3
            trials = MutantTrials({run.test: run for run in forks.run_forked(session.items)}, 10)
            path = Path(__file__).with_name("prices.py")
            source = path.read_text()
            for old, new in (("< 0", "<= 0"), ("+ 1", "- 1"), ("< 0", "> 0")):
                mutant = RandomMutant(path, range(0), source, source.replace(old, new))
                killer = trials.verdict(mutant, session.items).killer
                print("verdict:", killer and (killer.test.name, "CPU time" in killer.failure))
            return True
    """,
}


@pytest.mark.slow
@pytest.mark.parametrize("first_import", ["import prices", ""], ids=["imported at collection", "imported by the test"])
def test_a_wrong_result_and_an_endless_loop_are_kills_but_a_flaky_test_is_none(tmp_path, first_import):
    for name, text in PROJECT.items():
        (tmp_path / name).write_text(textwrap.dedent(text).replace("IMPORT_AT_COLLECTION", first_import))
    ran = run_module("pytest", "--verbosity=-2", "-p", "no:cacheprovider", f"--rootdir={tmp_path}", str(tmp_path))
    verdicts = [line.removeprefix("verdict: ") for line in ran.stdout.splitlines() if line.startswith("verdict: ")]
    assert verdicts == ["None", "('test_total', False)", "('test_total', True)"], ran.stdout + ran.stderr
    assert (tmp_path / "prices.py").read_text() == textwrap.dedent(PROJECT["prices.py"])
