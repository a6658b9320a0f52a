"""Autostart: decides which VMs start after a host boot, and in which order. Pure.

The desired state of all these VMs is set to running at once. The actual starts are held back
according to the autostart order.

A VM's power generation is a counter that increases with each power request.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from functools import cache
from typing import NamedTuple

from blixard.model.base import Value
from blixard.model.replicated.records import VmRecord
from blixard.model.start_order import awaited_tenants, has_turn, lowest_orders
from blixard.model.syntax.durations import roughly
from blixard.model.tenant import DEFAULT
from blixard.model.vm import Autostart, Power, PowerAction, VmState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState

START_TIMEOUT_SECONDS = 60.0
"""How long a VM that neither starts nor fails can delay the VMs after it in the order."""

_ON = {VmState.RUNNING, VmState.PAUSED}
_RUNNING_GUEST_ACTIONS = {PowerAction.RESUME, PowerAction.RESET}


class BootRecord(Value, frozen=True):
    """One boot of a host, with the autostarts that remain.

    `due` maps the UUID of each VM that still waits to start to its power generation when the boot
    was recorded. If the VM's generation has increased since, either the autostart was proposed or a
    user made a power request. A user's request takes precedence over the autostart.
    """

    id: str
    due: dict[str, int] = {}


def current_boot_record(
    state: ClusterState, stored: BootRecord | None, boot_id: str, vms: Iterable[VmRecord]
) -> BootRecord:
    """Return the record of the current boot. Call this before the VMs are reconciled.

    :param stored: the last stored record, or None after an upgrade from a version that stored no
        record. With None, a host boot cannot be detected, so no VM is started automatically.
    :param vms: the host's VMs, as last reported.
    """
    if stored is None:
        return BootRecord(id=boot_id)
    if stored.id == boot_id:
        return stored
    due = {vm.uuid: vm.power_generation for vm in vms if _should_autostart(state, vm, stored.due)}
    return BootRecord(id=boot_id, due=due)


def _should_autostart(state: ClusterState, vm: VmRecord, due: Mapping[str, int]) -> bool:
    """Return whether the VM starts automatically after this boot.

    :param due: the VMs that were still due from the previous boot.
    """
    if vm_activities.obstacle(state, vm, Action.AUTOSTART) or _has_conflicting_request(vm):
        return False
    if not vm.settled and vm.power is Power.RUNNING and vm.action not in _RUNNING_GUEST_ACTIONS:
        # A start was pending when the host went down, so request a new start. The old request is
        # not enough: a report that was proposed before the boot may still be applied, and would
        # mark the old request as done although the guest is now off.
        return True
    if vm.spec.autostart is Autostart.PREVIOUS:
        return vm.report.state in _ON or due.get(vm.uuid) == vm.power_generation
    return vm.spec.autostart is Autostart.ALWAYS


def _has_conflicting_request(vm: VmRecord) -> bool:
    """Return whether a stop or a revert is pending, which a start would override."""
    if vm.settled:
        return False
    return vm.power is Power.STOPPED or vm.reverting_to is not None


def prune_finished(boot: BootRecord, vms: Mapping[str, VmRecord]) -> BootRecord:
    """Return `boot` without the VMs that were deleted or that no longer need to be started."""
    return without_vms(boot, {uuid for uuid in boot.due if not _is_pending(boot, vms.get(uuid))})


def _is_pending(boot: BootRecord, vm: VmRecord | None) -> bool:
    if vm is None or vm.deleting:
        return False
    return not has_new_power_request(boot, vm) or (vm.power is Power.RUNNING and not vm.settled)


def has_new_power_request(boot: BootRecord, vm: VmRecord) -> bool:
    """Return whether a due VM's power generation has changed since the boot was recorded."""
    return vm.power_generation != boot.due[vm.uuid]


def without_vms(boot: BootRecord, uuids: Collection[str]) -> BootRecord:
    """Return `boot` without the given VMs."""
    if not uuids:
        return boot
    return BootRecord(id=boot.id, due={u: n for u, n in boot.due.items() if u not in uuids})


class NextStarts(NamedTuple):
    """The VMs that may start now, and the seconds until the next check for the other VMs."""

    vms: tuple[VmRecord, ...] = ()
    wait_seconds: float | None = None


def plan_next_starts(
    boot: BootRecord, vms: Iterable[VmRecord], since: dict[tuple[str, bool], float], now: float
) -> NextStarts:
    """Return the VMs to start next: each tenant's waiting VMs with the lowest autostart order.

    Those VMs are returned only after the earlier VMs are running and their delays have passed.

    :param vms: all VMs of the host, and any others that must start before the host's later VMs.
    :param since: the time at which each VM was first seen starting or running, keyed by (UUID, is
        running). Updated in place.
    """
    all_vms = tuple(vms)
    waiting = [vm for vm in all_vms if vm.uuid in boot.due and has_new_power_request(boot, vm)]
    orders = lowest_orders((vm.owner, vm.spec.autostart_order) for vm in waiting)
    started: dict[str, list[VmRecord]] = {}
    for vm in all_vms:
        if vm.uuid not in boot.due:
            started.setdefault(vm.owner, []).append(vm)
    waits = {}
    for tenant, order in orders.items():
        awaited = (vm for other in awaited_tenants(tenant) for vm in started.get(other, ()))
        earlier = (vm for vm in awaited if vm.spec.autostart_order < order)
        waits[tenant] = max((_remaining_delay(vm, since, now) for vm in earlier), default=0.0)
    first = (vm for vm in waiting if has_turn(vm.owner, vm.spec.autostart_order, orders))
    return NextStarts(
        tuple(vm for vm in first if waits[vm.owner] <= 0),
        min((wait for wait in waits.values() if wait > 0), default=None),
    )


def starting_orders(
    boot: BootRecord, vms: Iterable[VmRecord], since: dict[tuple[str, bool], float], now: float
) -> dict[tuple[str, int], float]:
    """Return the tenants and orders that still delay later VMs, with the seconds that are left.

    The time is infinite while a VM waits for its own turn. See `plan_next_starts`.
    """
    orders: dict[tuple[str, int], float] = {}
    for vm in vms:
        if vm.uuid in boot.due:
            seconds = math.inf if has_new_power_request(boot, vm) else 0.0
        else:
            seconds = _remaining_delay(vm, since, now)
        if seconds > orders.get((vm.owner, vm.spec.autostart_order), 0.0):
            orders[vm.owner, vm.spec.autostart_order] = seconds
    return orders


def wait_messages(waiting: Iterable[VmRecord], unfinished: Iterable[VmRecord]) -> dict[str, str]:
    """Return the status message of each waiting VM, by UUID.

    Each change of a message is a report in the log. A message therefore has no countdown, and names
    the unfinished VM with the longest delay, or else the last before the waiting VM.
    """
    ranked = sorted(
        unfinished,
        key=lambda vm: (vm.spec.autostart_delay_seconds, vm.spec.autostart_order, vm.name),
        reverse=True,
    )

    @cache
    def message(tenant: str, order: int) -> str:
        awaited, cause = awaited_tenants(tenant), "earlier VMs"
        earlier = (vm for vm in ranked if vm.spec.autostart_order < order and vm.owner in awaited)
        if vm := next(earlier, None):
            name = f"VM {vm.name}" if vm.owner == tenant else f"a VM of tenant {vm.owner}"
            cause = f"{name} on {vm.node}"
            if seconds := vm.spec.autostart_delay_seconds:
                cause += f" and its start delay of {roughly(seconds)}"
        return (
            f"waiting in the autostart order after the host boot for {cause}. To start this VM "
            "now, set its autostart order to 0"
        )

    return {vm.uuid: message(vm.owner, vm.spec.autostart_order) for vm in waiting}


def earlier_remote_vms(state: ClusterState, node: str, turns: Mapping[str, int]) -> list[VmRecord]:
    """Return the VMs with a lower order that other nodes start after a boot, or have started.

    :param turns: the order that each tenant starts next on `node`.
    """
    limits = {**turns, DEFAULT: max(turns.values())}
    return [
        vm
        for vm in state.vms.values()
        if vm.spec.autostart_order < limits.get(vm.owner, 0)
        if vm.node != node and vm.node not in state.cordons
        if _should_autostart(state, vm, {})
    ]


def _remaining_delay(vm: VmRecord, since: dict[tuple[str, bool], float], now: float) -> float:
    """Return for how many more seconds this VM delays the VMs after it."""
    starting = not vm.settled and vm.power is Power.RUNNING
    if not starting and vm.report.state is not VmState.RUNNING:
        return 0.0
    first_seen = since.setdefault((vm.uuid, not starting), now)
    return (
        first_seen + (START_TIMEOUT_SECONDS if starting else vm.spec.autostart_delay_seconds) - now
    )
