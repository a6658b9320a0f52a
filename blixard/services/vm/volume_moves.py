"""Moves detached volumes to the VM that attaches them, and off a node that is being emptied."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from blixard.aiokit.pacing import compute_in_bulk, in_slices
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.scheduler.vm.volume_moves import (
    move_command,
    moves_before,
    plan_evacuation,
    with_moves_done,
)
from blixard.services.base.context import CONFLICTS_MAX, CallContext, Decision
from blixard.state.cluster import ClusterState
from blixard.state.vm.volume_moves import describe, pending_move

WAIT_SECONDS = 10.0
"""How long a call waits for a copy, which is well within the timeouts of all clients."""


class _MovesNeededError(Exception):
    def __init__(self, body: c.Body | None, moves: list[c.ChangeVolume]) -> None:
        self.body, self.moves = body, moves


async def commit_with_volumes(
    ctx: CallContext, decide: Callable[[ClusterState], Decision]
) -> Outcome | None:
    """Like `CallContext.commit`, but first move the volumes that the VM attaches to its node.

    :raises BlixardError: VOLUME_MOVING if the moves take longer than WAIT_SECONDS. They continue.
    """

    def decide_or_move(state: ClusterState) -> Decision:
        decision = decide(state)
        if moves := moves_before(state, decision.body):
            raise _MovesNeededError(decision.body, moves)
        return decision

    deadline = asyncio.get_running_loop().time() + WAIT_SECONDS
    for _ in range(CONFLICTS_MAX):
        try:
            return await ctx.commit(decide_or_move)
        except _MovesNeededError as needed:
            body, moves = needed.body, needed.moves
        warnings = list(ctx.warnings)
        dry_run(ctx, body, moves)  # Copy nothing for a request that would be refused anyway.
        ctx.warnings[:] = warnings
        for move in moves:
            await _request(ctx, move)
        await _wait(ctx, moves, deadline)
    message = "other requests keep moving the VM's volumes: try again"
    raise BlixardError(Code.CONFLICT, message, field="spec.disks", retry_after=1.0)


def dry_run(ctx: CallContext, body: c.Body | None, moves: list[c.ChangeVolume]) -> ClusterState:
    """Like `CallContext.dry_run`, for a command that follows the moves of its volumes."""
    if not moves:
        return ctx.dry_run(body)
    ctx.dry_run(*moves)
    return ctx.dry_run(body, planned_on=with_moves_done(ctx.node_ctx.state_machine.state, moves))


async def _request(ctx: CallContext, command: c.ChangeVolume) -> None:
    """Request a move unless it is in progress, because a new request restarts the copy."""
    state = ctx.node_ctx.state
    volume = state.volumes.get(command.name)
    move = volume and pending_move(state, volume)
    if volume and (not move or move.error or move.target != command.node):
        try:
            await ctx.commit_preliminary(command)
        except BlixardError as error:
            if error.code is not Code.CONFLICT:  # After a conflict, the caller plans again.
                raise


async def _wait(ctx: CallContext, moves: list[c.ChangeVolume], deadline: float) -> None:
    def status() -> str:
        state, pending = ctx.node_ctx.state, []
        for volume in filter(None, (state.volumes.get(move.name) for move in moves)):
            if move := pending_move(state, volume):
                if move.error:
                    raise BlixardError(
                        Code.FAILED_PRECONDITION,
                        f"{describe(volume)}. The VM was not created or changed. The cluster "
                        "retries the move: repeat this request later, or cancel the move with "
                        f"'blixard volume move {volume.name} --node {volume.node}'",
                        field="spec.disks",
                    )
                pending.append(describe(volume))
        return ", ".join(pending)

    with suppress(TimeoutError):
        async with asyncio.timeout_at(deadline):
            async for _ in ctx.node_ctx.consensus.watch():
                if not status():
                    return
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"the cluster is {status() or 'moving the volumes'}, and has not changed the VM yet: "
        "repeat the request when the move has finished",
        field="spec.disks",
        reason=Reason.VOLUME_MOVING,
        retry_after=1.0,
    )


async def evacuate(ctx: CallContext, node: str, *, is_dry_run: bool) -> tuple[bool, list[str]]:
    """Move a node's detached volumes. Return whether that is a change, and a note for each."""
    state, is_changed, notes = ctx.node_ctx.state, False, []
    plan = await compute_in_bulk(lambda: list(plan_evacuation(state, node)))
    async for volume, target, blocker in in_slices(plan):
        reason = blocker
        if target and (not volume.move or volume.move.error):
            try:
                if is_dry_run:
                    ctx.dry_run(move_command(volume, target), planned_on=state)
                else:
                    await ctx.commit_preliminary(move_command(volume, target))
                is_changed = True
            except BlixardError as error:
                reason = error.message
        result = f"stays on node {node}: {reason}" if reason else f"moves to node {target}"
        notes.append(f"the detached volume {volume.name} {result}")
    return is_changed, notes
