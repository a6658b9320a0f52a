"""Checks an operator's statement that a host is off against what the cluster observes."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from blixard.model.errors import BlixardError, Code
from blixard.services.core import Core
from blixard.state.silence import why_unknown

SILENCE_SECONDS = 45.0
"""How long to wait for the leader to record that a node does not answer."""


def fencing_required(unreachable: str, vm_name: str) -> BlixardError:
    """The refusal of a request that lacks `host_is_off`. :param unreachable: what was observed."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{unreachable}, and VM {vm_name} may still run there: make sure that the host is off, "
        "and say so with host_is_off",
        field="host_is_off",
    )


async def wait_until_silent(core: Core, node: str, unreachable: str) -> None:
    """Wait until the state has the node as silent. Until then, `host_is_off` does not count.

    :param unreachable: what was observed of the node, for the refusal.
    :raises BlixardError: FAILED_PRECONDITION if the leader still reaches the node.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(SILENCE_SECONDS):
            async for _ in core.consensus.watch():
                if why_unknown(core.state, node):
                    return
    why = f"{unreachable}, but the cluster still hears it: its host is not off"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="host_is_off")
