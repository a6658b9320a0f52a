"""Measures how long an event loop fails to answer, and finds out what the loop is doing then."""

from __future__ import annotations

import asyncio
import gc
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import NamedTuple

from blixard.aiokit.pacing import current_pacer

PROBE_SECONDS = 0.1
"""The pause between two probes, and the wait after which the cause of a delay is sampled."""
IDLE_PAUSE_SECONDS = 0.3
"""The pause while the process is idle, in which case probes would be much of its work.

A stall that begins during a pause is measured without the rest of that pause.
"""
_IDLE_CPU_SHARE = 0.1

NOT_SCHEDULED = "the host did not run the daemon (overload, swapping or a suspension)"


class Stall(NamedTuple):
    """The delay of one probe.

    :param cpu_seconds: the processor time of the process since the previous probe.
    :param cause: a method or a place in the code, and never a user's text. Empty for short delays.
    :param caller: the caller whose request was running, if any.
    """

    seconds: float
    cpu_seconds: float = 0.0
    cause: str = ""
    caller: str = ""


class StallDetector:
    """Probes the running loop from a thread, because a stalled loop cannot examine itself.

    :param on_probe: called on the loop with the result of each probe.
    :param package: the package whose innermost function is named as the cause.
    """

    def __init__(self, on_probe: Callable[[Stall], None], package: str) -> None:
        self._on_probe, self._package = on_probe, package
        self._loop, self._loop_thread = asyncio.get_running_loop(), threading.get_ident()
        self._pacer = current_pacer()
        self._closed, self._answered = threading.Event(), threading.Event()
        self._samples: list[tuple[str, str]] = []
        self._answered_at, self._cpu_at = time.monotonic(), time.process_time()
        self._collections = _full_collections()
        self._pause_seconds = PROBE_SECONDS
        self._thread = threading.Thread(target=self._run, name="stall detector", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop probing. Call this on the loop."""
        self._closed.set()
        self._answered.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._closed.wait(self._pause_seconds):
            self._answered.clear()
            self._samples = []
            self._loop.call_soon_threadsafe(self._answer)
            while not (self._answered.wait(PROBE_SECONDS) or self._closed.is_set()):
                self._samples.append(self._sample())

    def _sample(self) -> tuple[str, str]:
        """Return the cause and the caller of the loop's current activity."""
        work, place = self._pacer.running, "a library"
        for frame, _ in traceback.walk_stack(sys._current_frames()[self._loop_thread]):
            module = frame.f_globals.get("__name__", "")
            if module.startswith(self._package):
                place = f"{module}.{frame.f_code.co_qualname}"
                break
        if work is None or not work.name:
            return f"background work in {place}", ""
        return f"the call {work.name} in {place}", work.caller

    def _answer(self) -> None:
        now, cpu, collections = time.monotonic(), time.process_time(), _full_collections()
        stall = Stall(max(0.0, now - self._answered_at - self._pause_seconds), cpu - self._cpu_at)
        is_idle = stall.cpu_seconds + stall.seconds < _IDLE_CPU_SHARE * self._pause_seconds
        self._pause_seconds = IDLE_PAUSE_SECONDS if is_idle else PROBE_SECONDS
        if stall.seconds > PROBE_SECONDS:
            stall = explain(stall, self._samples.copy(), collected=collections > self._collections)
        self._answered_at, self._cpu_at, self._collections = now, cpu, collections
        self._answered.set()
        self._on_probe(stall)


def explain(stall: Stall, samples: list[tuple[str, str]], *, collected: bool) -> Stall:
    """Add the most frequent cause among the samples.

    If most samples are missing, the detector's own thread could not run either: another thread
    held the GIL, or the whole process stood still.
    """
    if len(samples) * PROBE_SECONDS >= stall.seconds / 4:
        cause, caller = max(dict.fromkeys(samples), key=samples.count)
        return stall._replace(cause=cause, caller=caller)
    if stall.cpu_seconds < stall.seconds / 2:
        return stall._replace(cause=NOT_SCHEDULED)
    return stall._replace(cause="garbage collection" if collected else "a call of native code")


def _full_collections() -> int:
    return int(gc.get_stats()[-1]["collections"])
