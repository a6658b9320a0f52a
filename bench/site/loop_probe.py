"""Measures the stalls of an event loop from within its process.

The daemon's own detector is too coarse for a target of 100 ms.
"""

from __future__ import annotations

import asyncio
import gc
import json
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

from blixard.daemon.wiring import Daemon

Figures = dict[str, float]

PRELUDE = f"import {__name__}; {__name__}.install()\n"
"""The prelude of a daemon for `probe_daemon`."""

_SOCKET = "probe.sock"
_TICK_SECONDS = 0.005
_OLDEST_GENERATION = 2
_CLOCKS = {
    "elapsed": time.monotonic,
    # Includes the threads for whose GIL the loop waits, but no other program on the machine.
    "process_cpu": time.process_time,
    "loop_cpu": time.thread_time,
}


@asynccontextmanager
async def probe_loop(switch_interval: float) -> AsyncIterator[Figures]:
    """Measure the longest time between two ticks of a timer, on each clock and in seconds.

    ``full_gc_cpu`` is the longest full garbage collection. The figures are final after the block.
    """
    longest = dict.fromkeys((*_CLOCKS, "full_gc_cpu"), 0.0)
    collecting_since, is_probing = time.thread_time(), True

    def on_collection(phase: str, details: dict[str, int]) -> None:
        nonlocal collecting_since
        if phase == "start":
            collecting_since = time.thread_time()
        elif details["generation"] == _OLDEST_GENERATION:
            seconds = time.thread_time() - collecting_since
            longest["full_gc_cpu"] = max(longest["full_gc_cpu"], seconds)

    async def tick() -> None:
        while is_probing:
            before = {name: clock() for name, clock in _CLOCKS.items()}
            await asyncio.sleep(_TICK_SECONDS)
            for name, clock in _CLOCKS.items():
                longest[name] = max(longest[name], clock() - before[name])

    previous_interval = sys.getswitchinterval()
    sys.setswitchinterval(switch_interval)
    gc.callbacks.append(on_collection)
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(tick())
            await asyncio.sleep(0)
            yield longest
            is_probing = False
    finally:
        gc.callbacks.remove(on_collection)
        sys.setswitchinterval(previous_interval)


@asynccontextmanager
async def probe_daemon(run_dir: Path, switch_interval: float) -> AsyncIterator[Figures]:
    """Run `probe_loop` in a daemon that was started with `PRELUDE`."""
    reader, writer = await asyncio.open_unix_connection(run_dir / _SOCKET)
    with closing(writer):
        writer.write(f"{switch_interval}\n".encode())
        await reader.readline()
        longest: Figures = {}
        yield longest
        writer.write_eof()
        longest.update(json.loads(await reader.read()))


def install() -> None:
    """Make the daemon of this process serve `probe_daemon`."""
    start = Daemon.start

    async def start_with_probe(self: Daemon) -> None:
        await start(self)
        run_dir = Path(self.settings.node.run_dir)
        await asyncio.start_unix_server(_serve, run_dir / _SOCKET)

    Daemon.start = start_with_probe  # type: ignore[method-assign]


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer):
        async with probe_loop(float(await reader.readline())) as longest:
            writer.write(b"probing\n")
            await reader.read()
        writer.write(json.dumps(longest).encode())
