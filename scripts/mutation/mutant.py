"""A mutant, and its activation in a running process. No source file is ever changed."""

from __future__ import annotations

import pkgutil
from pathlib import Path
from types import CodeType
from typing import NamedTuple


class Mutant(NamedTuple):
    """Replaces the text `old` at the character `offset` of a file with `new`.

    `key` stays the same until the function changes. A test reaches the mutant if it executes one of
    the `lines`. `summary` describes the change in one line.
    """

    key: str
    path: str
    function: str
    lines: range
    offset: int
    old: str
    new: str
    summary: str

    def activate(self, source: str) -> None:
        """Replace the function's code, so that all existing references call the mutant."""
        mutated = source[: self.offset] + self.new + source[self.offset + len(self.old) :]
        code = compile(mutated, self.path, "exec", dont_inherit=True)
        for name in self.function.split("."):
            nested = (value for value in code.co_consts if isinstance(value, CodeType))
            code = next(value for value in nested if value.co_name == name)
        module = ".".join(Path(self.path).with_suffix("").parts)
        function = pkgutil.resolve_name(f"{module}:{self.function}")
        getattr(function, "__func__", function).__code__ = code
