"""Rules for restarting a crashed guest on its node.

A crash is a report that a running guest has failed: QEMU has died, or the guest has panicked. A
guest that shuts itself down is reported as stopped, and stays off. The restart is recorded as an
ordinary start request, so the VM's node carries it out once, with the same checks as for any other
start.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import HaMode, OnCrash
from blixard.model.replicated import commands as c
from blixard.model.replicated.crashes import CrashRecord, RestartCrashedVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.placement.cordons import cordon_message
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

DELAYS_SECONDS = (1, 10, 20, 40, 80, 160, 300)
"""The restart delays for consecutive crashes. The last delay applies to all further crashes."""
STABLE_MS = 600_000
"""If a guest has run this long since its restart, the next crash gets the shortest delay again."""


def with_crash_recorded(old: VmRecord, new: VmRecord, now_ms: int) -> VmRecord:
    """Return `new`, with a crash recorded if its status report shows that the guest crashed.

    A restart that fails counts as a crash too, so that the node keeps trying.
    """
    if not new.restarts_after_crash or new.state is not VmState.FAILED:
        return new
    last = old.crash or CrashRecord(power_generation=0, at_ms=0)
    is_restart = last.restarted and last.power_generation == new.power_generation
    was_running = old.settled and old.report.state in {VmState.RUNNING, VmState.PAUSED}
    if not (was_running or (is_restart and not old.settled)):
        return new
    continues = is_restart and now_ms - last.at_ms < STABLE_MS
    crash = CrashRecord(
        power_generation=new.power_generation,
        at_ms=now_ms,
        streak=last.streak + 1 if continues else 1,
        restarts=last.restarts,
    )
    return replace(new, crash=crash)


def with_fencing_recorded(old: VmRecord, new: VmRecord, now_ms: int) -> VmRecord:
    """Return `new` with a pending restart, after a report that the guard has killed the guest."""
    if not old.settled or old.report.state not in {VmState.RUNNING, VmState.PAUSED}:
        return new
    last = old.crash or CrashRecord(power_generation=0, at_ms=0)
    crash = CrashRecord(
        power_generation=new.power_generation,
        at_ms=now_ms,
        streak=0,
        restarts=last.restarts,
        fenced=True,
    )
    return replace(new, crash=crash)


def with_restarts_for_ha(state: ClusterState) -> ClusterState:
    """Return the state in which every VM with high availability restarts after a crash.

    Up to level 23, such a VM got `on_crash` STOP by default, which looks the same as a choice.
    """
    for vm in sorted(state.vms.values(), key=lambda vm: vm.uuid):
        if vm.spec.ha is HaMode.RESTART and vm.spec.on_crash is OnCrash.STOP:
            spec = replace(vm.spec, on_crash=OnCrash.RESTART)
            # A guest that is down stays down, even if an earlier setting has recorded its crash.
            crash = vm.crash if vm.restarts_after_crash else UNSET
            changed = replace(vm, spec=spec, crash=crash, revision=vm.revision + 1)
            state = vm_table.put(state, changed)
    return state


def pending_crash(vm: VmRecord) -> CrashRecord | None:
    """Return the VM's last crash if the restart is still pending, or None."""
    crash = vm.crash
    if crash is UNSET or crash.restarted or crash.power_generation != vm.power_generation:
        return None
    is_wanted = (crash.fenced or vm.restarts_after_crash) and vm.power is Power.RUNNING
    return crash if is_wanted and vm.state is VmState.FAILED else None


def delay_seconds(crash: CrashRecord) -> int:
    """Return the delay between a crash and the restart."""
    return 0 if crash.fenced else DELAYS_SECONDS[min(crash.streak, len(DELAYS_SECONDS)) - 1]


def restart_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM cannot be restarted now, or ''."""
    return vm_activities.wait_reason(state, vm, Action.RESUME) or cordon_message(state, vm.node)


def describe(state: ClusterState, vm: VmRecord) -> str:
    """Return the status message of a VM that waits for its restart, and otherwise ''."""
    if (crash := pending_crash(vm)) is None:
        return ""
    if reason := restart_blocker(state, vm):
        return f"the restart{'' if crash.fenced else ' after the crash'} is waiting: {reason}"
    if crash.fenced:
        return "restarting"
    return f"restarting {delay_seconds(crash)} s after the crash (attempt {crash.streak})"


def restart(
    state: ClusterState, command: c.Command, body: RestartCrashedVm
) -> tuple[ClusterState, str]:
    """Request the start of a crashed VM, unless it was told to start or stop since the crash."""
    vm = permits.require_vm(state, body.uuid)
    crash = pending_crash(vm)
    if crash is None or crash.power_generation != body.power_generation:
        raise Refused(Code.CONFLICT, f"VM {vm.name} no longer waits for a restart")
    if reason := restart_blocker(state, vm):
        raise Refused(Code.CONFLICT, reason)
    generation = vm.power_generation + 1
    restarted = replace(
        vm,
        revision=vm.revision + 1,
        power_generation=generation,
        action=UNSET,
        crash=replace(
            crash,
            power_generation=generation,
            at_ms=state.clock_ms,
            restarts=crash.restarts + (not crash.fenced),
            restarted=True,
        ),
    )
    return vm_table.put(state, restarted), vm.uuid


def audit_fields(
    before: ClusterState, command: c.Command, body: RestartCrashedVm
) -> tuple[str, ...]:
    """Return the audit fields: the number of crashes in a row, or that the guest was fenced."""
    vm = before.vms.get(body.uuid)
    if vm is None or vm.crash is UNSET:
        return ()
    return ("fenced",) if vm.crash.fenced else (f"attempt={vm.crash.streak}",)
