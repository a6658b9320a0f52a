"""Decides which guests a node's guard lists, and which VMs the node arms and disarms. Pure.

The guard is the service that fences the guests on its list when the node's lease expires. The
leader fails an *armed* VM over after that expiry, so the replicated state may mark a VM as armed
only while the guard lists the guest. A VM therefore passes through these steps, each of which must
be complete before the next:

1. The guard opens the watchdog, and the node renews its lease with the device's real timeout.
2. The node lists the guest, and the guard acknowledges the list.
3. The node commits `ArmVms`.
4. Later, the node commits `DisarmVms`. This is needed even if step 3 seemed to fail, because
   `ArmVms` could still be committed.
5. The node takes the guest off the list.
"""

from __future__ import annotations

from collections.abc import Collection

from blixard.guard.decision import lease_holds
from blixard.guard.messages import Instructions, Status
from blixard.model.base import Value
from blixard.model.ha import LeaseState
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.records import VmRecord
from blixard.state.catch_up_status import is_catching_up
from blixard.state.cluster import ClusterState


class Ability(Value, frozen=True):
    """A node's ability to fence itself, which the node reports in each renewal of its lease."""

    guard: bool = False
    watchdog_ms: int = 0

    def delayed_by(self, extra_ms: int) -> Ability:
        """Return this ability with a later reset. A missing watchdog stays missing."""
        watchdog_ms = self.watchdog_ms + extra_ms if self.watchdog_ms else 0
        return Ability(guard=self.guard, watchdog_ms=watchdog_ms)

    def is_recorded(self, lease: LeaseRecord | None) -> bool:
        """Return whether the lease record is active and matches this ability.

        A longer watchdog timeout in the record also matches, because it only delays a failover.
        """
        if lease is None:
            return not self.guard
        same_kind = (lease.guard, lease.watchdog_ms > 0) == (self.guard, self.watchdog_ms > 0)
        is_active = lease.state is LeaseState.ACTIVE
        return is_active and same_kind and lease.watchdog_ms >= self.watchdog_ms


class VmSets(Value, frozen=True):
    """The UUIDs of a node's VMs by their properties, so that a pass need not read each record."""

    owned: frozenset[str] = frozenset()
    armed: frozenset[str] = frozenset()
    fenced_by_kill: frozenset[str] = frozenset()
    with_devices: frozenset[str] = frozenset()

    @classmethod
    def of(cls, vms: Collection[VmRecord]) -> VmSets:
        """Return the sets for a node's VMs that are armed or ask for high availability."""
        return cls(
            owned=frozenset(vm.uuid for vm in vms),
            armed=frozenset(vm.uuid for vm in vms if vm.is_armed),
            fenced_by_kill=frozenset(vm.uuid for vm in vms if vm.is_fenced_by_kill),
            with_devices=frozenset(vm.uuid for vm in vms if vm.has_devices),
        )


class Verdicts(Value, frozen=True):
    """Which VMs may be armed, by UUID.

    :param viable: the VMs that meet the requirements, and that another node could run.
    :param undecided: the VMs without a current forecast, which stay armed or disarmed as they are.
    """

    viable: frozenset[str] = frozenset()
    undecided: frozenset[str] = frozenset()


class ArmingPlan(Value, frozen=True):
    """A node's next steps. `to_arm` maps each VM's UUID to its fencing token (permit epoch)."""

    to_list: frozenset[str] = frozenset()
    to_arm: dict[str, int] = {}
    to_disarm: frozenset[str] = frozenset()


def is_guard_running(status: Status | None, now: float) -> bool:
    """Return whether the guard runs and is not about to exit."""
    return status is not None and status.is_current(now) and not status.stopping


def is_acknowledged(instructions: Instructions, status: Status | None) -> bool:
    """Return whether the guard enforces the newest list of guests."""
    return status is not None and status.serial == instructions.serial


def current_ability(
    instructions: Instructions, status: Status | None, now: float, *, expected_watchdog_ms: int
) -> Ability:
    """Return the node's ability to fence itself.

    :param expected_watchdog_ms: the configured watchdog timeout, or 0 if the device does not exist.
        A node reports this value until the guard opens the device. The real timeout is not read
        earlier, because opening the device starts its timer.
    """
    if status is None or not is_guard_running(status, now):
        return Ability()
    if status.error:
        return Ability(guard=True)
    has_tried = instructions.watchdog is not None and (
        bool(instructions.guarded) or is_acknowledged(instructions, status)
    )
    if has_tried and (status.timeout_seconds or is_acknowledged(instructions, status)):
        return Ability(guard=True, watchdog_ms=status.timeout_seconds * 1000)
    return Ability(guard=True, watchdog_ms=expected_watchdog_ms)


def _has_left(state: ClusterState, node: str, uuid: str) -> bool:
    if (vm := state.vms.get(uuid)) is not None:
        return vm.node != node
    return any(
        operation.vm == uuid and node in operation.leftovers
        for operation in state.operations.values()
    )


def with_lost_guests(
    instructions: Instructions, state: ClusterState, node: str, vms: VmSets
) -> Instructions:
    """Return the instructions, with a guarded guest marked as lost if its VM has left the node.

    The guard kills lost guests. Call this function whenever the lease's deadline is extended or a
    guest is taken off the guard's list. Both actions thaw frozen guests, and must not thaw a guest
    whose VM has failed over.
    """
    lost = instructions.guarded.intersection(
        disk.vm for disk in state.old_disks.values() if disk.node == node and disk.awaited
    )
    lost |= {uuid for uuid in instructions.guarded - vms.owned if _has_left(state, node, uuid)}
    return instructions._replace(guarded=instructions.guarded - lost, lost=instructions.lost | lost)


def disputed_guests(
    instructions: Instructions, state: ClusterState, node: str, vms: VmSets
) -> frozenset[str]:
    """Return the guarded guests that seem lost, but only by records that may be outdated.

    After a state restore, such a VM may have come to this node since the state backup, or may
    really have failed over. Until the node has caught up, the guest is neither killed nor thawed.
    """
    if not is_catching_up(state, node):
        return frozenset()
    return instructions.guarded - with_lost_guests(instructions, state, node, vms).guarded


def keeping_guests(
    new: Instructions, old: Instructions, guests: frozenset[str], now: float
) -> Instructions:
    """Return the new instructions without any change that would kill or thaw one of the guests."""
    if not guests:
        return new
    return new._replace(
        guarded=new.guarded | guests,
        lost=new.lost - (guests - old.lost),
        deadline=new.deadline if lease_holds(old, now) else old.deadline,
        watchdog=old.watchdog,
    )


def unlistable(vms: VmSets, instructions: Instructions) -> frozenset[str]:
    """Return the guests that the guard cannot fence as their pools and their devices require.

    The guard must kill a guest that is on a shared pool or has host devices, and freezes any other
    guest. The guard's list records which action applies. If the required action changes, the VM is
    therefore disarmed, and its guest is then listed again with the other action.
    """
    return instructions.guarded & (vms.fenced_by_kill ^ instructions.shared)


def plan_arming(
    state: ClusterState,
    node: str,
    vms: VmSets,
    instructions: Instructions,
    *,
    verdicts: Verdicts,
    ability: Ability,
    acknowledged: bool,
    now: float,
) -> ArmingPlan:
    """Return the node's next steps.

    :param acknowledged: whether the guard enforces `instructions`.
    :param now: the current time on the clock that the lease's deadline refers to.
    """
    armed, wanted = vms.armed, frozenset[str]()
    if ability.guard:
        kept = verdicts.undecided & vms.owned & (instructions.guarded | armed)
        wanted = (verdicts.viable | kept) - unlistable(vms, instructions)
    # List new guests only while the lease is valid. Otherwise the guard would freeze them at once.
    is_ready = (
        acknowledged
        and instructions.watchdog is not None
        and lease_holds(instructions, now)
        and ability.is_recorded(state.leases.get(node))
    )
    unlisted = wanted - instructions.guarded - instructions.lost
    unarmed = (wanted & verdicts.viable & instructions.guarded) - armed if is_ready else ()
    disputed = disputed_guests(instructions, state, node, vms)
    return ArmingPlan(
        # List an armed VM's guest even if the node is not ready. After a boot of the host, VMs are
        # still armed although the guard's list is empty.
        to_list=frozenset(unlisted if is_ready else unlisted & armed),
        to_arm={uuid: state.vms[uuid].permit_epoch for uuid in unarmed},
        to_disarm=frozenset((instructions.guarded | armed) - wanted - disputed),
    )
