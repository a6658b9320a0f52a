"""Lets the threads of several jobs take turns at work that only one of them needs to do."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager

STALL_SECONDS = 30.0
"""A thread without progress loses its turn, because a hung mount can block a thread forever."""
_HEARTBEAT_SECONDS = 1.0


class Turn:
    """The turn of one thread."""

    def __init__(self) -> None:
        self.progress_at = time.monotonic()

    def note_progress(self) -> None:
        """Keep the other threads waiting."""
        self.progress_at = time.monotonic()


_turns: dict[Hashable, Turn] = {}
_turn_ended = threading.Condition()


@contextmanager
def taking_turn(work: Hashable, heartbeat: Callable[[], None]) -> Iterator[Turn]:
    """Wait while another thread makes progress with the same work. Blocking.

    A turn saves work, but does not exclude other threads.

    :param heartbeat: called while waiting, and may raise to end the wait.
    """
    while (turn := _try_turn(work)) is None:
        heartbeat()
    try:
        yield turn
    finally:
        with _turn_ended:
            if _turns.get(work) is turn:
                del _turns[work]
            _turn_ended.notify_all()


def _try_turn(work: Hashable) -> Turn | None:
    with _turn_ended:
        current = _turns.get(work)
        if current is not None and time.monotonic() - current.progress_at < STALL_SECONDS:
            _turn_ended.wait(_HEARTBEAT_SECONDS)
            return None
        turn = _turns[work] = Turn()
        return turn
