"""A clock that tests advance, so that a busy machine cannot trigger timeouts early."""

from __future__ import annotations

import asyncio

import pytest


class LoopClock:
    """Patches the running loop's clock. Advancing the clock fires the timers that become due."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        loop = asyncio.get_running_loop()
        self._time, self._offset = loop.time, 0.0
        monkeypatch.setattr(loop, "time", lambda: self._time() + self._offset)

    def advance(self, seconds: float) -> None:
        """Move the clock forward."""
        self._offset += seconds
