"""Appends the commands that follow a state restore to a recorded history."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.data_version import DataVersion
from blixard.model.pool import PoolSpec
from blixard.model.replicated.catch_up import CatchUp, FinishScan, Verdict
from blixard.model.replicated.descriptions import Description
from blixard.model.replicated.pools import PutPool
from blixard.model.restore_pause import (
    AcknowledgeRestore,
    DeclareLost,
    PrepareRestoredState,
    RaiseIncarnation,
    SetRestorePause,
)
from blixard.state.descriptions.content import shared_records, volumes_of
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
    _catch_up(log)
    log.accept(SetRestorePause(paused=False))
    log.accept(RaiseIncarnation(above=log.state.incarnation + 7))


def _catch_up(log: Log) -> None:
    """Find newer shared records, a VM that has taken another VM's name, and a diverged copy."""
    state, vm = log.state, log.state.vms_sorted()[0]
    found = Description(state.cluster_id, "n1", DataVersion(1, 10**6))
    shared = replace(found, shared=replace(shared_records(state), vm_retention_seconds=77))
    log.refuse(CatchUp(shared, Verdict.ADOPT))
    log.accept(CatchUp(shared, Verdict.ADOPT, state.record_origins["shared"]))
    successor = replace(vm, uuid=f"ca7c{vm.uuid[4:]}")
    log.accept(CatchUp(replace(found, vm=successor, volumes=volumes_of(state, vm)), Verdict.ADOPT))
    origin, revision = log.state.record_origins[vm.uuid], log.state.vms[vm.uuid].revision
    log.accept(CatchUp(replace(found, vm=vm), Verdict.DIVERGED, origin, revision))
    log.accept(FinishScan(confirmed=(successor.uuid,), running=(successor.uuid,)))
