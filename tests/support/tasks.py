"""Starts tasks that a test inspects and awaits itself."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def start_task(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Run ``work`` concurrently. The test must await the task to see a failure."""
    return asyncio.get_running_loop().create_task(work)
