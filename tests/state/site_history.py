"""Appends the commands that follow a state restore to a recorded history."""

from __future__ import annotations

from blixard.model.pool import PoolSpec
from blixard.model.replicated.pools import PutPool
from blixard.model.restore_pause import (
    AcknowledgeRestore,
    DeclareLost,
    PrepareRestoredState,
    RaiseIncarnation,
    SetRestorePause,
)
from blixard.state.nodes.site_losses import absent_nodes
from tests.state.ha_history import Log


def append_site_commands(entries: list[bytes]) -> None:
    """Extend a history with the loss of a pool and the former nodes, and a restore of etcd."""
    log = Log(entries)
    log.accept(PutPool(spec=PoolSpec(name="burnt", path="/mnt/burnt"), id="cd" * 8))
    losses = DeclareLost(nodes=absent_nodes(log.state), pools=("burnt",))
    log.refuse(losses)
    log.accept(SetRestorePause(paused=True, state_at_ms=log.state.clock_ms))
    log.refuse(DeclareLost(nodes=("n1",)))
    log.accept(losses)
    log.accept(SetRestorePause(paused=False))
    for _ in range(2):
        log.accept(PrepareRestoredState(state_at_ms=log.state.clock_ms))
    log.accept(AcknowledgeRestore())
    log.accept(SetRestorePause(paused=False))
    log.accept(RaiseIncarnation(above=log.state.incarnation + 7))
