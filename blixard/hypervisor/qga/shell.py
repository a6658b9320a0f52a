"""Starts shell scripts in a guest, polls them, and collects their short output."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from blixard.hypervisor.qga.link import (
    Link,
    Started,
    Status,
    decoded,
    nonsense,
    silent,
    told,
)

POLL_SECONDS = (0.02, 0.05, 0.1, 0.2)
"""Delays between guest-exec-status calls. Polling is needed because the agent sends no events."""

SCRIPT_SECONDS = 30.0
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
}
_SCRIPT_OUTPUT_MAX = 64 * 1024


class Said(NamedTuple):
    """A script's exit status and output. `word` is the first word of its standard output."""

    status: int
    word: str
    output: str
    errors: str


async def start(
    link: Link,
    script: str,
    arguments: tuple[str, ...],
    *,
    environment: Mapping[str, str] = ENVIRONMENT,
) -> int:
    """Start a script and return its pid in the guest."""
    exec_arguments: dict[str, object] = {
        "path": "/bin/sh",
        "arg": ["-c", script, "blixard", *arguments],
        "env": [f"{name}={value}" for name, value in environment.items()],
        "capture-output": True,
    }
    started = await link.ask("guest-exec", exec_arguments, Started)
    if started.pid <= 0:
        raise nonsense(link.name, "guest-exec")
    return started.pid


async def poll(link: Link, pid: int) -> Status:
    """Return a process's status. The agent forgets a process once it has reported the exit."""
    return await link.ask("guest-exec-status", {"pid": pid}, Status)


def said(link: Link, status: Status) -> Said:
    """Decode the exit status and output of a finished script."""
    out, err = (
        decoded(link, "guest-exec-status", text, _SCRIPT_OUTPUT_MAX).decode(errors="replace")
        for text in (status.out_data, status.err_data)
    )
    word = next(iter(out.split()), "")
    return Said(status.exitcode or (128 + status.signal if status.signal else 0), word, out, err)


async def run(link: Link, script: str, *arguments: str, seconds: float = SCRIPT_SECONDS) -> Said:
    """Run a script to completion. Raises UNAVAILABLE if it takes longer than `seconds`."""
    loop = asyncio.get_running_loop()
    until = loop.time() + seconds
    pid = await start(link, script, arguments)
    for delay in delays():
        status = await poll(link, pid)
        if status.exited:
            return said(link, status)
        if loop.time() > until:
            raise silent(link.name, "guest-exec")
        await asyncio.sleep(delay)
    raise AssertionError("the sequence of poll delays never ends")


def delays() -> Iterator[float]:
    """Yield an endless sequence of delays between polls."""
    yield from POLL_SECONDS
    while True:
        yield POLL_SECONDS[-1]


def why(answer: Said) -> str:
    """Return a script's sanitized error output, or its exit status, for a message."""
    return told(answer.errors) or f"exit status {answer.status}"
