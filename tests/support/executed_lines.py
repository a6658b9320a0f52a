"""Counts the executed lines of Blixard's code, as a cost that the machine's load cannot change."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import FrameType
from typing import Any
from unittest.mock import patch

import blixard

_PACKAGE = f"{Path(blixard.__file__).parent}/"
_TIMER_DRIVEN = (f"{_PACKAGE}consensus/", f"{_PACKAGE}aiokit/")


@contextmanager
def executed_lines() -> Iterator[Counter[str]]:
    """Count by function the lines that the running loop executes, and those of its executors."""
    counts: Counter[str] = Counter()
    loop = asyncio.get_running_loop()
    run_in_executor = loop.run_in_executor

    @cache
    def line_counter(path: str, function: str) -> Any:
        if not path.startswith(_PACKAGE) or path.startswith(_TIMER_DRIVEN):
            return None
        name = f"{path.removeprefix(_PACKAGE)}:{function}"

        def on_line(_frame: FrameType, _event: str, _argument: object) -> Any:
            counts[name] += 1
            return on_line

        return on_line

    def on_call(frame: FrameType, _event: str, _argument: object) -> Any:
        code = frame.f_code
        return line_counter(code.co_filename, code.co_qualname)

    @contextmanager
    def tracing() -> Iterator[None]:
        previous = sys.gettrace()
        sys.settrace(on_call)
        try:
            yield
        finally:
            sys.settrace(previous)

    def run_traced(executor: Any, function: Callable[..., Any], *arguments: object) -> Any:
        return run_in_executor(executor, tracing()(function), *arguments)

    with patch.object(loop, "run_in_executor", run_traced), tracing():
        yield counts
