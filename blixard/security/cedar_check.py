"""Validates a new policy text in a subprocess with limits on memory and time.

Cedar's validator checks each condition for each pair of action and resource type, and keeps every
error. Even a text within `blixard.security.cedar_limits` can therefore cost more than the daemon
can spare.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Collection, Mapping
from weakref import WeakKeyDictionary

import msgspec

from blixard.model.errors import BlixardError, Code, invalid
from blixard.security import cedar, cedar_validator
from blixard.security.cedar_validator import Job, Verdict
from blixard.security.sandbox import Limits, RunResult, Sandbox

LIMITS = Limits(
    wall_seconds=60, cpu_seconds=10, memory_bytes=512 << 20, file_bytes=0, output_bytes=4 << 20
)

# The kernel sends one of the first two at the CPU limit. Rust aborts if an allocation fails.
_LIMIT_STATUSES = frozenset({-signal.SIGKILL, -signal.SIGXCPU, -signal.SIGABRT})
_locks = WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock]()


async def check_policy(
    text: str, methods: Mapping[str, str], callers: Collection[str], limits: Limits = LIMITS
) -> Verdict:
    """Return the verdict on a valid text.

    :param methods: the permission that each method requires, by method key.
    :param callers: the names of all tokens and certificates.
    :raises BlixardError: INVALID_ARGUMENT if the text is invalid, or too costly to validate.
    """
    await asyncio.to_thread(cedar.check_limits, text)
    job = Job(text=text, methods=dict(methods), callers=tuple(callers))
    try:
        # One subprocess at a time, so that the memory limit holds for the node.
        async with _locks.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            result = await _run(job, limits)
    except TimeoutError:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the node is too busy to validate the policy within {limits.wall_seconds:g} s",
        ) from None
    if result.status in _LIMIT_STATUSES:
        raise invalid(
            "text",
            f"too complex: validation needs more than {limits.cpu_seconds} s of CPU time or "
            f"{limits.memory_bytes >> 20} MiB of memory. Split the policy",
        )
    if result.status:
        stderr = result.stderr.decode(errors="replace")[-2000:]
        raise RuntimeError(f"the policy validator failed with status {result.status}: {stderr}")
    verdict = msgspec.json.decode(result.stdout, type=Verdict)
    if verdict.refusal:
        raise BlixardError(Code.INVALID_ARGUMENT, verdict.refusal, field="text")
    return verdict


async def _run(job: Job, limits: Limits) -> RunResult:
    with os.fdopen(os.memfd_create("policy"), "w+b") as stdin:
        stdin.write(msgspec.json.encode(job))
        stdin.seek(0)
        return await Sandbox(None).run(
            sys.executable,
            ("-B", "-P", "-m", cedar_validator.__name__),
            limits=limits,
            environment={"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
            stdin=stdin.fileno(),
        )
