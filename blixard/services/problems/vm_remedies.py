"""Chooses the remedy for a VM's problem. Pure.

A failover is advised only if the planner of `blixard vm recover` accepts it in the current state.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import BlixardError, Reason
from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.model.volume import VolumeRecord
from blixard.scheduler import faults
from blixard.scheduler.backup.restore_advice import damaged_disks_advice, lost_host_advice
from blixard.scheduler.ha.coverage import keeps_quorum
from blixard.scheduler.ha.remedies import fault_remedy
from blixard.scheduler.replication.failover import plan_failover
from blixard.scheduler.replication.old_disk_return import return_advice, return_after_cancellation
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.liveness import unreachable_since
from blixard.state.placement.capacity import capacity_blocker
from blixard.state.vm.detached_volumes import is_newer_than_old_disk
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.firmware_state import (
    firmware_losses,
    lost_firmware,
    restore_command,
)
from blixard.state.vm.verification import corrupt_disks, corruption_remedy, is_verifying

_RECOVERY_PAGE = "docs/operations/recovery.md"


def for_lost_host(facts: Facts, vm: VmRecord) -> str:
    """Return how to get a VM back, or to finish its deletion, while its node is unreachable."""
    remedy = f"bring back node {vm.node}"
    if vm.location.pool and not vm.location.is_shared:
        remedy += f", reinstalled if only pool {vm.location.pool} has survived ({_RECOVERY_PAGE})"
    if vm.moving:
        remedy += f", or end the migration: see 'blixard operation show {vm.moving}'"
    elif advice := return_advice(facts.state, vm):
        remedy += f". Otherwise, {advice}"
    elif advice := return_after_cancellation(facts.state, vm):
        remedy += f". {advice} (add {Confirmation.HOST_IS_OFF.value})"
    elif command := _recover_command(facts, vm, host_is_off=True):
        remedy += f". Otherwise, run {command}"
        if not vm.location.is_shared:
            remedy += ", which loses the writes since the last replication"
    elif vm.location.is_shared or (vm.has_copy and not vm.deleting):
        remedy += _failover_obstacle(facts, vm, host_is_off=True)
    elif not vm.deleting:
        remedy += (
            f". If the host is lost and the VM has a backup, {lost_host_advice(facts.state, vm)}"
        )
    return facts.privileged(remedy)


def for_damaged_disk(facts: Facts, vm: VmRecord) -> str:
    """Return how to replace a VM's damaged disk."""
    if unreachable_since(facts.state, vm.node):
        return for_lost_host(facts, vm)
    if lost_firmware(vm) and known_damage(vm) == firmware_losses(vm):
        return _for_lost_firmware(facts, vm)
    advice, restore = return_advice(facts.state, vm), damaged_disks_advice(facts.state, vm)
    if advice and restore:
        advice += f". Alternatively, {restore}"
    if corrupt_disks(vm):
        return facts.privileged(corruption_remedy(vm, advice or restore))
    if advice:
        return facts.privileged(advice)
    if command := _recover_command(facts, vm, host_is_off=False):
        return facts.privileged(f"fail over to the replica with {command}")
    if restore:
        return restore + last_resort(facts, vm)
    # A restore would discard the replica, which is usually newer than the backups.
    nodes = [replica.node for replica in vm.kept_standbys if replica.is_whole]
    if all(unreachable_since(facts.state, node) for node in nodes):
        return facts.privileged(
            f"bring back {join_names(nodes)}, and then fail over to the replica"
        )
    obstacle = _failover_obstacle(facts, vm, host_is_off=False)
    return facts.privileged(f"fail over to the replica{obstacle}")


def for_rollback(facts: Facts, vm: VmRecord) -> str:
    """Return both choices for rolled-back disks. Only the safe choice is a quoted command."""
    assert vm.rollback, "the VM has rolled-back disks"
    if unreachable_since(facts.state, vm.node):
        return for_lost_host(facts, vm)
    replicas_ms = [replica.taken_at_ms for replica in vm.kept_standbys if replica.is_whole]
    if replicas_ms and max(replicas_ms) >= vm.rollback.backup_at_ms:
        newer = for_damaged_disk(facts, vm)
    else:
        newer = damaged_disks_advice(facts.state, replace(vm, standbys=UNSET))
    return (
        f"put the newer files back, or return to the newer copy: {newer}. To give up the newer "
        "data instead, an administrator can keep the older disks with vm recover --keep-disks"
    )


def _for_lost_firmware(facts: Facts, vm: VmRecord) -> str:
    """Return how to replace the firmware state of a VM whose disks are intact."""
    if not vm.has_copy:
        return (
            f"put the file back, or, if the VM has a backup, run '{restore_command(vm)}', which "
            "keeps the disks. Without any copy, vm recreate-disk --firmware-state gives the VM a "
            "blank firmware state. The paths are in docs/operations/recovery.md"
        )
    remedy = "To keep the disks as they are, use vm backup restore-firmware with a backup ID"
    if command := _recover_command(facts, vm, host_is_off=False):
        failover = f" with {command}, which also replaces the disks"
    else:
        failover = _failover_obstacle(facts, vm, host_is_off=False)
    return f"{facts.privileged(f'fail over to the replica{failover}')}. {remedy}"


def last_resort(facts: Facts, vm: VmRecord) -> str:
    """Return a sentence to follow the advice to restore, if the VM can return to an old disk."""
    advice = return_advice(facts.state, vm, as_last_resort=True)
    return advice and f". As a last resort, {facts.privileged(advice)}"


def for_down_guest(facts: Facts, vm: VmRecord) -> str:
    """Return how to repair a VM that has failed, or cannot run, on a reachable node."""
    state, start = facts.state, f"'blixard vm start {vm.name}'"
    if known_damage(vm):
        return for_damaged_disk(facts, vm)
    if vm.moving:
        return f"wait for the migration: see 'blixard operation show {vm.moving}'"
    if advice := return_advice(state, vm):
        return facts.privileged(advice)
    if faults.vm_fault(state, vm) or faults.has_disk_error(state, vm):
        return facts.privileged(fault_remedy(state, vm))
    if vm.power is Power.STOPPED:  # A stop also makes the node try again, and starts no guest.
        return f"remove the cause, then run 'blixard vm stop {vm.name}'"
    if vm.node in state.cordons:
        return facts.privileged(f"run 'blixard node uncordon {vm.node}', then {start}")
    if state.placement_rules.enforced and capacity_blocker(state, vm.node, vm, on=True):
        return facts.privileged(f"stop or migrate other VMs of node {vm.node}, then run {start}")
    return f"remove the cause, then run {start}"


def for_protection(facts: Facts, vm: VmRecord) -> str:
    """Return how a working VM gets its replicas or its automatic failover back."""
    state, show = facts.state, f"see 'blixard vm show {vm.name}'"
    if known_damage(vm):
        return for_damaged_disk(facts, vm)
    if is_verifying(vm):
        return f"wait for the verification: {show}"
    if vm.moving:
        return f"wait for the migration: see 'blixard operation show {vm.moving}'"
    needed = {replica.node for replica in vm.kept_standbys}
    if vm.spec.ha is HaMode.RESTART and not (facts.uses_etcd or keeps_quorum(state, vm.node)):
        needed.update(voter.name for voter in state.voters())
    if lost := [node for node in needed if unreachable_since(state, node)]:
        return facts.privileged(f"bring back {join_names(lost)}")
    return f"protection resumes automatically once the cause is gone: {show}"


def for_detached_volume(facts: Facts, vm: VmRecord, volume: VolumeRecord) -> str:
    """Return how to resolve a volume that a failover or a return left behind."""
    delete = f"blixard volume delete {volume.name}"
    attach = f"attach the volume to VM {vm.name} again"
    if volume.node != vm.node:
        attach = f"migrate VM {vm.name} to {volume.node} and attach the volume again"
    if unreachable_since(facts.state, volume.node):
        attach = f"when node {volume.node} is back, {attach}"
        delete += " --no-wait"
    if is_newer_than_old_disk(vm, volume):
        attach = f"VM {vm.name} did not have this volume with the disks to which it has returned"
    return f"{attach}. If its data is not needed, run '{delete}'"


def _recover_command(facts: Facts, vm: VmRecord, *, host_is_off: bool) -> str:
    refusal = _failover_refusal(facts, vm, host_is_off=host_is_off)
    if refusal and refusal.reason != Reason.FORCE_REQUIRED:
        return ""
    return advise(
        f"vm recover {vm.name}",
        Confirmation.HOST_IS_OFF if host_is_off else None,
        Confirmation.OVERRIDE if refusal else None,
    )


def _failover_obstacle(facts: Facts, vm: VmRecord, *, host_is_off: bool) -> str:
    refusal = _failover_refusal(facts, vm, host_is_off=host_is_off)
    return f". A failover is not possible now: {refusal.message}" if refusal else ""


def _failover_refusal(facts: Facts, vm: VmRecord, *, host_is_off: bool) -> BlixardError | None:
    try:
        plan_failover(facts.state, vm, node="", host_is_off=host_is_off, force=False)
    except BlixardError as error:
        return error
    return None
