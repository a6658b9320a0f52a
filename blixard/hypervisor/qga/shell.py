"""Starts shell scripts in a guest, polls them, and collects their short output."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from blixard.hypervisor.qga.session import (
    AgentSession,
    ExecReply,
    ExecStatusReply,
    decode_base64,
    malformed_reply_error,
    sanitize,
    timeout_error,
)

POLL_SECONDS = (0.02, 0.05, 0.1, 0.2)
"""Delays between guest-exec-status calls. Polling is needed because the agent sends no events."""

SCRIPT_SECONDS = 30.0
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
}
_SCRIPT_OUTPUT_MAX = 64 * 1024


class ScriptResult(NamedTuple):
    """A script's exit status and output. `first_word` is the first word of its standard output."""

    status: int
    first_word: str
    output: str
    errors: str


async def start(
    session: AgentSession,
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
    started = await session.execute("guest-exec", exec_arguments, ExecReply)
    if started.pid <= 0:
        raise malformed_reply_error(session.name, "guest-exec")
    return started.pid


async def poll(session: AgentSession, pid: int) -> ExecStatusReply:
    """Return a process's status. The agent forgets a process once it has reported the exit."""
    return await session.execute("guest-exec-status", {"pid": pid}, ExecStatusReply)


def decode_result(session: AgentSession, status: ExecStatusReply) -> ScriptResult:
    """Decode the exit status and output of a finished script."""
    out, err = (
        decode_base64(session, "guest-exec-status", text, _SCRIPT_OUTPUT_MAX).decode(
            errors="replace"
        )
        for text in (status.out_data, status.err_data)
    )
    word = next(iter(out.split()), "")
    return ScriptResult(
        status.exitcode or (128 + status.signal if status.signal else 0), word, out, err
    )


async def run(
    session: AgentSession, script: str, *arguments: str, timeout_seconds: float = SCRIPT_SECONDS
) -> ScriptResult:
    """Run a script to completion. Raises UNAVAILABLE if it takes longer than `timeout_seconds`."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_seconds
    pid = await start(session, script, arguments)
    for delay in poll_delays():
        status = await poll(session, pid)
        if status.exited:
            return decode_result(session, status)
        if loop.time() > deadline:
            raise timeout_error(session.name, "guest-exec")
        await asyncio.sleep(delay)
    raise AssertionError("the sequence of poll delays never ends")


def poll_delays() -> Iterator[float]:
    """Yield an endless sequence of delays between polls."""
    yield from POLL_SECONDS
    while True:
        yield POLL_SECONDS[-1]


def describe_failure(result: ScriptResult) -> str:
    """Return a script's sanitized error output, or its exit status, for a message."""
    return sanitize(result.errors) or f"exit status {result.status}"
