"""Applies the mutation operators of mutmut to the bodies of functions, and draws from the results.

mutmut's own runner rewrites a copy of the project, and leaves out decorated functions such as properties.
"""

import random
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import libcst as cst
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.file_mutation import NEVER_MUTATE_FUNCTION_CALLS
from mutmut.mutation.mutators import mutation_operators

from testkit.mutation.mutant import RandomMutant


class Replacement(NamedTuple):
    """A mutant whose source is not written yet. Writing it for thousands of them would take minutes."""

    path: Path
    module: cst.Module
    lines: range
    old: cst.CSTNode
    new: cst.CSTNode

    def mutant(self) -> RandomMutant:
        mutated = self.module.deep_replace(self.old, self.new)
        return RandomMutant(self.path, self.lines, self.module.code, mutated.code)


def replacements_in(path: Path) -> Iterator[Replacement]:
    """Yield every mutant of a file, always in the same order."""
    wrapper = MetadataWrapper(cst.parse_module(path.read_text(encoding="utf-8")))
    positions = wrapper.resolve(PositionProvider)
    for statement, node in _nodes_in_functions(wrapper.module):
        for node_type, _, operator in mutation_operators:
            if isinstance(node, node_type):
                for new in operator(node):
                    lines = range(positions[statement].start.line, positions[node].end.line + 1)
                    yield Replacement(path, wrapper.module, lines, node, new)


def draw(population: Sequence[Replacement], count: int, seed: int) -> Iterator[RandomMutant]:
    """Yield `count` different mutants, or all if there are fewer. Each is equally likely."""
    for replacement in random.Random(seed).sample(population, min(count, len(population))):
        yield replacement.mutant()


def _nodes_in_functions(node: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    """Constants and default values are left out, because they are computed before a mutant is planted."""
    if isinstance(node, cst.FunctionDef):
        yield from _with_statements(node.body, node)
    else:
        for child in node.children:
            yield from _nodes_in_functions(child)


def _with_statements(node: cst.CSTNode, statement: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    """Yield a node and all below it, each after the statement that contains it."""
    is_call_by_name = isinstance(node, cst.Call) and isinstance(node.func, cst.Name)
    if isinstance(node, cst.Annotation) or (is_call_by_name and node.func.value in NEVER_MUTATE_FUNCTION_CALLS):
        return  # an annotation does nothing, and any test kills `len(None)`
    if isinstance(node, cst.BaseStatement):
        statement = node
    yield statement, node
    for child in node.children:
        yield from _with_statements(child, statement)
