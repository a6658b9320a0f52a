"""Checks the limits of a policy text before Cedar reads it. Does no I/O.

Cedar's native code recurses over a policy without a limit, and a stack overflow would end the
daemon. Within these limits, it parses and evaluates a text with a small stack, and in a time that
is proportional to the text's size.

The limits are checked on tokens, so they also cover texts that are not valid Cedar.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from blixard.security.cedar_text import PolicyText

NESTING_MAX = 64
"""The maximum depth of brackets and ``if`` expressions. Cedar's parser recurses for each level."""
CHAIN_MAX = 1000
"""The maximum number of operators in a chain. Each one adds a level to the syntax tree."""
HAS_PATH_MAX = 4
"""The maximum number of names in ``has a.b.c``, which Cedar expands to one test per name."""
PATTERN_MAX = 256
"""The maximum length of a ``like`` pattern. Matching takes this many steps per character."""

_OPENING, _CLOSING = frozenset("([{"), frozenset(")]}")
_CONNECTIVES = frozenset({"||", "&&"})
_OPERATORS = frozenset({*".[+-*!<>", "<=", ">=", "==", "!=", "in", "is", "has", "like"})


@dataclass
class _Expression:
    """The part of an expression that has been read. An operand ends at ``||`` or ``&&``."""

    nesting: int = 0
    connectives: int = 0
    operators: int = 0
    """The operators in the current operand, outside its brackets."""
    inner_depth: int = 0
    """The depth of the deepest brackets in the current operand."""
    earlier_depth: int = 0
    """The depth of the deepest earlier operand."""
    operand_has_copy: bool = False

    @property
    def depth(self) -> int:
        """An upper bound for the number of operators on one path of the syntax tree."""
        return self.connectives + max(self.earlier_depth, self.operators + self.inner_depth)

    def end_operand(self) -> None:
        self.earlier_depth = max(self.earlier_depth, self.operators + self.inner_depth)
        self.operators, self.inner_depth, self.operand_has_copy = 0, 0, False


@dataclass
class _Brackets:
    """An open pair of brackets, or the top level of the text."""

    nesting: int
    current: _Expression
    earlier_depth: int = 0
    """The depth of the deepest expression before the last comma."""
    has_copy: bool = False


class _Reader:
    """Follows the structure of a text, token by token."""

    def __init__(self) -> None:
        self._open = [_Brackets(0, _Expression())]

    def read(self, word: str, following: Sequence[str]) -> str:
        """Return the limit that the text exceeds at this token, or ''."""
        brackets = self._open[-1]
        expression = brackets.current
        if word in _OPERATORS:
            expression.operators += 1
        if word in _OPENING:
            self._open.append(
                _Brackets(expression.nesting + 1, _Expression(expression.nesting + 1))
            )
        elif word in _CLOSING and len(self._open) > 1:
            self._close()
        elif word in {",", ";"}:
            brackets.earlier_depth = max(brackets.earlier_depth, expression.depth)
            brackets.current = _Expression(brackets.nesting)
        elif word in _CONNECTIVES or (word in {"when", "unless"} and len(self._open) == 1):
            expression.end_operand()
            expression.connectives += 1
        elif word == "if":
            expression.nesting += 1
        elif word in {"then", "else"}:
            expression.end_operand()
        elif word in {"has", "is"}:
            # Cedar copies the left side of `has a.b` and of `is T in e`. Nested copies would make
            # the syntax tree grow exponentially.
            if expression.operand_has_copy:
                return f"the left side of `{word}` contains `has` or `is`: join the tests with &&"
            expression.operand_has_copy = brackets.has_copy = True
        return self._exceeded_depth() or _exceeded_length(word, following)

    def _close(self) -> None:
        inner = self._open.pop()
        outer = self._open[-1]
        depth = max(inner.earlier_depth, inner.current.depth)
        outer.current.inner_depth = max(outer.current.inner_depth, depth)
        outer.current.operand_has_copy |= inner.has_copy
        outer.has_copy |= inner.has_copy

    def _exceeded_depth(self) -> str:
        expression = self._open[-1].current
        if expression.nesting > NESTING_MAX:
            return (
                f"brackets and `if` are nested more than {NESTING_MAX} deep: flatten the condition"
            )
        if expression.depth > CHAIN_MAX:
            return (
                f"more than {CHAIN_MAX} operators are chained: use a set, as in "
                '["a", "b"].contains(resource.name)'
            )
        return ""


def _exceeded_length(word: str, following: Sequence[str]) -> str:
    if word == "has" and following[1 : 2 * HAS_PATH_MAX : 2].count(".") == HAS_PATH_MAX:
        return f"`has` is followed by more than {HAS_PATH_MAX} names: test fewer at once"
    if word == "like":
        # Cedar accepts a pattern in parentheses.
        pattern = next((each for each in following if each != "("), "")
        if len(pattern) - len('""') > PATTERN_MAX:
            return f"the pattern of `like` has more than {PATTERN_MAX} characters: shorten it"
    return ""


def exceeded_limit(text: str) -> str:
    """Return the position, the description and the remedy of the first exceeded limit, or ''."""
    policy_text, reader = PolicyText(text), _Reader()
    words = [token.text for token in policy_text.tokens]
    for index, token in enumerate(policy_text.tokens):
        if problem := reader.read(token.text, words[index + 1 : index + 2 + NESTING_MAX]):
            return f"{policy_text.format_position(token.begin)}: {problem}"
    return ""
