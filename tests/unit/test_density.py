"""The check that keeps the source at one step a line."""

import pytest

from tools.density import dense_places, main


def function_with(branches):
    return "def f(a):\n" + "    a = a or 1\n" * branches


@pytest.mark.parametrize(
    ("source", "want"),
    [
        pytest.param("a, b = x, y", "several assignments", id="joined assignments"),
        pytest.param("a, b = b, a", "", id="swap"),
        pytest.param("a, b = pair", "", id="unpacking"),
        pytest.param("a = 1 if x else 2 if y else 3", "inside another", id="nested conditional"),
        pytest.param("a = 1 if x else 2", "", id="one conditional"),
        pytest.param("a = [y for x in xs for y in x if y]", "several loops", id="two loops and a filter"),
        pytest.param("a = [y for x in xs for y in x]", "", id="two loops"),
        pytest.param("f(a or 1, b or 2, c or 3, d or 4)", "choices in one statement", id="four choices"),
        pytest.param("if a or b:\n    f(a or 1, b or 2, c or 3)", "", id="a body is its own statement"),
        pytest.param(function_with(16), "in one function", id="sixteen branches"),
        pytest.param(function_with(15), "", id="fifteen branches"),
    ],
)
def test_patterns(source, want):
    """Each pattern is found once, and its plain neighbour is not."""
    found = [advice for _, advice in dense_places(source)]
    assert [want in advice for advice in found] == ([True] if want else [])


def test_the_command_names_file_and_line(tmp_path, capsys):
    """Generated files are left out."""
    (tmp_path / "a_pb2.py").write_text("a, b = 1, 2\n")
    assert main([str(tmp_path)]) == 0
    (tmp_path / "a.py").write_text("\na, b = 1, 2\n")
    assert main([str(tmp_path)]) == 1
    assert capsys.readouterr().out == f"{tmp_path}/a.py:2: several assignments in one: give each a line\n"
