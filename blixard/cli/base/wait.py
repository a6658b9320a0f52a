"""Waits until a VM reaches the state that a command requested, and shows progress meanwhile."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Annotated

import typer

from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.model.vm import Power, Vm, WaitCondition

Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the change is complete.")]
Start = Annotated[bool, typer.Option("--start/--no-start", help="Start the VM.")]
Timeout = Annotated[
    int | None,
    typer.Option(
        "--timeout",
        parser=seconds,
        metavar="TIME",
        help="Maximum time to wait, such as 90s, 5m or 1h. Default: 5m.",
    ),
]

_DEFAULT_TIMEOUT_SECONDS = 300


def effective_timeout(timeout_seconds: int | None) -> int:
    """Return the timeout in seconds, applying the default."""
    return _DEFAULT_TIMEOUT_SECONDS if timeout_seconds is None else timeout_seconds


def vm_spinner(session: Session, text: str, name: str) -> AbstractContextManager[None]:
    """Return a spinner that shows what a VM is waiting for, such as its image."""

    async def get_status() -> str:
        return (await session.client.vm(name)).status.message

    return spinner(text, quiet=session.settings.quiet, get_status=get_status)


async def wait_for_vm(
    session: Session, vm: Vm, condition: WaitCondition, wait: bool, timeout_seconds: int | None
) -> Vm:
    """Wait until `condition` is reached, and return the VM. Do not wait if `wait` is false."""
    if not wait:
        return vm
    reply = await session.client.wait_vm(
        vm.spec.name, [condition], timeout_seconds=effective_timeout(timeout_seconds)
    )
    return reply.vm or vm


def start_targets(start: bool) -> tuple[Power, WaitCondition]:
    """Return the power state of a new VM and the condition to wait for, given --start."""
    if start:
        return Power.RUNNING, WaitCondition.RUNNING
    return Power.STOPPED, WaitCondition.DEFINED
