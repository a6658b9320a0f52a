"""Waits until a VM reaches the state that a command requested, and shows progress meanwhile."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Annotated

import typer

from blixard.cli.base.progress import waiting
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.model.vm import Vm, WaitCondition

Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the change is complete.")]
Patience = Annotated[
    int | None,
    typer.Option(
        "--timeout",
        parser=seconds,
        metavar="TIME",
        help="Maximum time to wait, such as 90s, 5m or 1h. Default: 5m.",
    ),
]

_PATIENCE_SECONDS = 300


def limit(patience: int | None) -> int:
    """Return the timeout in seconds, applying the default."""
    return _PATIENCE_SECONDS if patience is None else patience


def telling(session: Session, text: str, name: str) -> AbstractContextManager[None]:
    """Return a spinner that shows what a VM is waiting for, such as its image."""

    async def ask() -> str:
        return (await session.client.vm(name)).status.message

    return waiting(text, quiet=session.settings.quiet, ask=ask)


async def settled(
    session: Session, vm: Vm, goal: WaitCondition, wait: bool, patience: int | None
) -> Vm:
    """Wait until `goal` is reached, and return the VM. Without `wait`, return it immediately."""
    if not wait:
        return vm
    reply = await session.client.wait_vm(vm.spec.name, [goal], timeout_seconds=limit(patience))
    return reply.vm or vm
