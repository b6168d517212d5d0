"""One change of a function, and how it gets into a running process."""

import difflib
import gc
import importlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType


@dataclass(frozen=True)
class RandomMutant:
    """A source file before and after one change in the body of a function."""

    path: Path
    lines: range
    """A test reaches the change only if it runs one of these lines."""
    original: str
    mutated: str

    def diff(self) -> str:
        """Return the change as a unified diff."""
        before = self.original.splitlines(keepends=True)
        after = self.mutated.splitlines(keepends=True)
        return "".join(difflib.unified_diff(before, after, f"a/{self.path}", f"b/{self.path}", n=1))

    def import_module(self) -> None:
        """Import the file under its usual name, such as `berth.cli.why.explanation`."""
        path = self.path.resolve()
        root = next(folder for folder in path.parents if not (folder / "__init__.py").exists())
        name = ".".join(path.relative_to(root).with_suffix("").parts)
        importlib.import_module(name.removesuffix(".__init__"))

    def plant(self, functions: Iterable[FunctionType]) -> None:
        """Give the functions of this file their mutated code. Earlier imports then call the mutant too."""
        filename = str(self.path.resolve())
        originals = _code_by_name(self.original, filename)
        mutated = _code_by_name(self.mutated, filename)
        for function in functions:
            name = function.__code__.co_qualname
            # Several can have one name, such as the getter and the setter of a property.
            first_lines = [code.co_firstlineno for code in originals[name]]
            if len(mutated[name]) == len(first_lines):
                function.__code__ = mutated[name][first_lines.index(function.__code__.co_firstlineno)]


def functions_by_file() -> dict[str, list[FunctionType]]:
    """Return every function that exists in this process, by the absolute path of its source."""
    gc.unfreeze()  # `get_objects` leaves out frozen objects
    found = defaultdict(list)
    for one in gc.get_objects():
        if type(one) is FunctionType:
            found[one.__code__.co_filename].append(one)
    gc.freeze()
    return found


def _code_by_name(source: str, filename: str) -> dict[str, list[CodeType]]:
    found = defaultdict(list)
    for code in _nested(compile(source, filename, "exec", dont_inherit=True)):
        found[code.co_qualname].append(code)
    return found


def _nested(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested(constant)
