"""Creates the mutants of a module with mutmut."""

from __future__ import annotations

import re
from collections.abc import Iterator
from difflib import SequenceMatcher
from itertools import accumulate

import libcst as cst
from libcst import matchers as m
from libcst.metadata import MetadataWrapper, ParentNodeProvider, PositionProvider
from mutmut.mutation import mutators
from mutmut.mutation.file_mutation import MutationVisitor
from mutmut.mutation.pragma_handling import IgnoredCode

from scripts.mutation.cache import digest
from scripts.mutation.mutant import Mutant

_UNUSED_OPERATORS = {
    mutators.operator_string,  # changes the wording of messages
    # These insert None or omit an argument, which mypy nearly always rejects.
    mutators.operator_assignment,
    mutators.operator_arg_removal,
    mutators.operator_lambda,
}


def _omit_statement(node: cst.Expr | cst.Raise) -> Iterator[cst.CSTNode]:
    if isinstance(node, cst.Raise) or isinstance(node.value, cst.Call):
        yield cst.Pass()


def _omit_branch(node: cst.If) -> Iterator[cst.CSTNode]:
    if not m.matches(node.body.body[-1], m.SimpleStatementLine([m.Raise()])):
        test = node.test.with_changes(lpar=[cst.LeftParen()], rpar=[cst.RightParen()])
        yield node.with_changes(test=cst.BooleanOperation(test, cst.And(), cst.Name("False")))


def _omit_operand(node: cst.BooleanOperation) -> Iterator[cst.CSTNode]:
    yield from (node.left, node.right)


def _omit_compared_field(node: cst.Comparison) -> Iterator[cst.CSTNode]:
    """Turn ``(a, b) == (c, d)`` into ``(a,) == (c,)`` and ``(b,) == (d,)``."""
    target = node.comparisons[0]
    if isinstance(node.left, cst.Tuple) and isinstance(target.comparator, cst.Tuple):
        for index in range(len(node.left.elements)):
            left, right = (
                cst.Tuple([*side.elements[:index], *side.elements[index + 1 :]])
                for side in (node.left, target.comparator)
            )
            yield node.with_changes(left=left, comparisons=[target.with_changes(comparator=right)])


_OPERATORS = [
    *(entry for entry in mutators.mutation_operators if entry[1] not in _UNUSED_OPERATORS),
    # The typical bug in safety code is a missing check, for which mutmut has no operator.
    (cst.Expr, _omit_statement),
    (cst.Raise, _omit_statement),
    (cst.If, _omit_branch),
    (cst.BooleanOperation, _omit_operand),
    (cst.Comparison, _omit_compared_field),
]


class _Visitor(MutationVisitor):
    """Skips messages, assertions, and default values, which are not part of a function's code."""

    def on_visit(self, node: cst.CSTNode) -> bool:
        is_skipped = isinstance(node, cst.Raise | cst.FormattedString | cst.Assert | cst.Parameters)
        return super().on_visit(node) and not is_skipped


def generate(path: str, source: str) -> list[Mutant]:
    """Return the mutants of all functions and methods in a module's source."""
    wrapper = MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
    visitor = _Visitor(_OPERATORS, IgnoredCode(set(), set(), set()))
    wrapper.visit(visitor)
    positions, parents = wrapper.resolve(PositionProvider), wrapper.resolve(ParentNodeProvider)
    offsets = [0, *accumulate(map(len, source.splitlines(keepends=True)))]

    def span(node: cst.CSTNode) -> slice:
        start, end = positions[node].start, positions[node].end
        return slice(offsets[start.line - 1] + start.column, offsets[end.line - 1] + end.column)

    mutants = {}
    for mutation in visitor.mutations:
        function = mutation.contained_by_top_level_function
        if not isinstance(function, cst.FunctionDef):
            continue
        name = function.name.value
        if isinstance(owner := parents.get(parents[function]), cst.ClassDef):
            name = f"{owner.name.value}.{name}"
        node, mutated = mutation.original_node, mutation.mutated_node
        while not isinstance(node, cst.BaseExpression | cst.BaseSmallStatement | cst.BaseStatement):
            node, mutated = parents[node], parents[node].deep_replace(node, mutated)
        # The lines of a skipped branch select fewer tests than the line of its condition.
        reached = positions[node.body if isinstance(node, cst.If) else node]
        if isinstance(node, cst.If):
            node, mutated = node.test, mutated.test
        old, new = source[span(node)], wrapper.module.code_for_node(mutated).strip()
        key = digest(
            path, source[span(function)], span(node).start - span(function).start, old, new
        )
        summary = _summary(old, new)
        if isinstance(node, cst.BaseExpression):
            new = f"({new})"
        else:
            new = new.replace("\n", "\n" + " " * positions[node].start.column)
        lines = range(reached.start.line, reached.end.line + 1)
        mutants[key] = Mutant(key, path, name, lines, span(node).start, old, new, summary)
    return list(mutants.values())


def _summary(old: str, new: str) -> str:
    """Return a word diff in the notation of ``git diff --word-diff``."""
    before, after = (re.findall(r"[\w.]+|[<>=!]+|.", " ".join(text.split())) for text in (old, new))
    parts = []
    for kind, start, end, new_start, new_end in SequenceMatcher(None, before, after).get_opcodes():
        text, added = "".join(before[start:end]), "".join(after[new_start:new_end])
        if len(text) > 70:
            text = f"{text[:40]}...{text[-25:]}"
        if kind != "equal":
            text = (text and f"[-{text}-]") + (added and f"{{+{added}+}}")
        parts.append(text)
    return "".join(parts)
