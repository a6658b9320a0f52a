"""Runs one cell: holds a migration, injects a fault, undoes the fault, and checks the result."""

from __future__ import annotations

import time
from contextlib import suppress

from blixard.model.errors import BlixardError
from blixard.model.operation import ENDED
from blixard.model.vm import Vm
from tests.support.waiting import TimedOut, wait_until
from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD, HeldMigration
from tests.system.lab.moves.cluster import NAMES, WITNESS, LabEnvironment
from tests.system.lab.moves.faults import inject
from tests.system.lab.moves.guest import Logs, boots
from tests.system.lab.moves.invariants import problems, split_brain, unexpected_reboots
from tests.system.lab.moves.matrix import Cell, Component, Fault, Phase, loses_memory

FAULT_SECONDS = 9.0
"""The maximum duration of a fault. Longer than the timeout for an unresponsive peer."""
CLEANUP_SECONDS = 5.0
"""Enough time for a restarted node to remove leftovers."""


def attempt(env: LabEnvironment, vm: Vm, cell: Cell) -> Vm:
    """Run one cell and return the VM's new record. Raises AssertionError if a check fails."""
    env.make_witness_leader()
    source = env.hosts[vm.node]
    target = next(env.hosts[name] for name in NAMES if name not in {WITNESS, vm.node})
    with Logs(env.hosts.values(), vm.uuid) as logs:
        wait_until(logs.count, "the guest has booted")
        before = boots(logs.read())
        held = HeldMigration(env, vm, source, target)
        try:
            held.begin(cell.phase)
            undo = inject(env, cell, source, target)
        finally:
            held.release()
        try:
            if cell.component is Component.SOURCE_HOST and cell.phase is Phase.ANSWER:
                _check_target_waits(env, vm, cell, held.operation, target.name)
            else:
                _keep_fault(env, cell, held.operation)
        finally:
            undo()
        _check_recovery(env, vm, held.operation)
        written = logs.count()
        wait_until(lambda: logs.count() > written, "the guest keeps counting")
        assert not (problem := split_brain(logs)), problem
        if not loses_memory(cell):
            assert not (problem := unexpected_reboots(logs, before)), problem
    vm = env.client().vm(vm.spec.name)
    next_operation = env.migrate(vm, target.name if vm.node == source.name else source.name)
    _check_recovery(env, vm, next_operation)
    return env.client().vm(vm.spec.name)


def _keep_fault(env: LabEnvironment, cell: Cell, operation: str) -> None:
    """Wait until the operation ends, for at most FAULT_SECONDS."""
    node = NAMES[0] if cell.component is Component.LEADER else WITNESS

    def is_over() -> bool:
        found = env.operation(operation, node)
        return found is not None and found.state in ENDED

    with suppress(TimedOut):
        wait_until(is_over, "the operation ends", FAULT_SECONDS)


def _check_target_waits(
    env: LabEnvironment, vm: Vm, cell: Cell, operation: str, target: str
) -> None:
    """The target must keep the received guest paused, because it cannot know whether it may run."""
    host = env.hosts[target]

    def is_kept() -> bool:
        found = env.operation(operation)
        shown = found is not None and found.message.startswith(f"transfer to {target} is complete")
        return shown and vm.uuid in host.run("virsh", "list", "--state-paused", "--uuid")

    wait_until(is_kept, f"the transfer to {target} is reported as complete")
    host.kill(DAEMON)  # the restarted daemon does not know why the guest is paused
    wait_until(lambda: _is_responding(env, target), f"{target} responds again")
    host.kill(LIBVIRTD)
    time.sleep(CLEANUP_SECONDS)
    assert is_kept(), f"{target} did not keep the guest"
    if cell.fault is Fault.LOSE:

        def is_resolved() -> bool:
            try:
                env.client().resolve_operation(operation, host_is_off=True)
            except BlixardError:  # the source has not been unreachable for long enough
                return False
            return True

        wait_until(is_resolved, "an operator can confirm that the source host is off")
        wait_until(
            lambda: vm.uuid in host.run("virsh", "list", "--state-running", "--uuid"), "the VM runs"
        )


def _is_responding(env: LabEnvironment, name: str) -> bool:
    try:
        return bool(env.client(name).list_vms())
    except BlixardError:
        return False


def _check_recovery(env: LabEnvironment, vm: Vm, operation: str) -> None:
    found: list[str] = []

    def is_healthy() -> bool:
        found[:] = problems(env, vm.spec.name, operation)
        return not found

    try:
        wait_until(is_healthy, "no problems remain")
    except TimedOut as timeout:
        raise AssertionError("; ".join(found)) from timeout
