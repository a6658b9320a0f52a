"""The cases of a migration onto a replica that the general fault matrix does not have."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from functools import partial

from blixard.model.errors import BlixardError
from blixard.model.operation import Operation, OperationState
from blixard.model.vm import WaitCondition
from blixard.model.volume import MIB
from tests.support.waiting import wait_until
from tests.system.lab.moves.breakpoints import DAEMON, HeldMigration
from tests.system.lab.moves.cluster import TIMEOUT_SECONDS
from tests.system.lab.moves.faults import QEMU
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.invariants import placement_problems
from tests.system.lab.moves.matrix import Phase
from tests.system.lab.onto_replica.guest import DATA, ReplicatedGuest


def migrate(guest: ReplicatedGuest, *, offline: bool = False) -> Operation:
    """Migrate without a fault, and check that the replication is reversed at once."""
    source = guest.host.name
    started = guest.client.migrate_vm(guest.name, guest.other_host.name, offline=offline)
    ended = _wait(guest, started.id)
    assert ended.state is OperationState.COMPLETED, ended.message
    assert ended.replica is not None and ended.replica.used, ended.replica
    assert ended.replica.changed_bytes < 16 * MIB, ended.replica
    protection = guest.vm.status.protection
    assert protection is not None
    assert [(copy.node, bool(copy.taken_at_ms)) for copy in protection.copies] == [(source, True)]
    return ended


def there_and_back(guest: ReplicatedGuest) -> None:
    """Migrate live in both directions."""
    for _ in range(2):
        guest.env.check_data_path(migrate(guest))
        guest.check_disks()
        guest.change_disks()


def restart(guest: ReplicatedGuest) -> None:
    """Migrate with a restart. The replica lacks the last changes, unlike after a normal stop."""
    ended = migrate(guest, offline=True)
    assert ended.replica is not None and ended.replica.changed_bytes >= 2 * MIB
    guest.wait_for(WaitCondition.RUNNING)


def stopped(guest: ReplicatedGuest) -> None:
    """Migrate a stopped VM in both directions."""
    guest.client.stop_vm(guest.name, timeout_seconds=int(TIMEOUT_SECONDS))
    guest.wait_for(WaitCondition.STOPPED)
    for _ in range(2):
        wait_until(lambda: guest.planned_use().used, "the replica can be used")
        migrate(guest)
        guest.check_disks()
    guest.client.start_vm(guest.name)
    guest.wait_for(WaitCondition.RUNNING)


def cancel(phase: Phase, guest: ReplicatedGuest) -> None:
    """Cancel a migration that is held in a phase."""
    held = HeldMigration(guest.env, guest.vm, guest.host, guest.other_host)
    source = guest.host.name
    try:
        held.begin(phase)
        guest.client.cancel_operation(held.operation)
        if phase is not Phase.PREPARING:
            _wait(guest, held.operation)
    finally:
        held.release()
    assert _wait(guest, held.operation).state is OperationState.CANCELLED
    assert guest.host.name == source
    _check_and_migrate(guest)


def kill_at(file: str, process: str, guest: ReplicatedGuest, *, offline: bool = False) -> None:
    """Kill a process of either host as soon as a file appears in the VM's directory there."""
    hosts = (guest.host, guest.other_host)
    started = guest.client.migrate_vm(guest.name, hosts[1].name, offline=offline)
    _wait_for_file(guest, file, *hosts).kill(process)
    _wait(guest, started.id)
    _check_and_migrate(guest)


def kill_during_merge(process: str, guest: ReplicatedGuest) -> None:
    """Cancel a migration, and kill a process of the source while the overlays are merged."""
    source = guest.host
    held = HeldMigration(guest.env, guest.vm, source, guest.other_host)
    try:
        held.begin(Phase.TRANSFERRING)
        guest.client.cancel_operation(held.operation)
        _wait_for_file(guest, "merge.note", source).kill(process)
    finally:
        held.release()
    _wait(guest, held.operation)
    _check_and_migrate(guest)


def damaged_replica(guest: ReplicatedGuest) -> None:
    """Overwrite a part of the replica. The migration must notice that, and copy the disks."""
    target = guest.other_host
    files = target.path(f"{DATA}/standby/{guest.uuid}").glob("disk-*.qcow2")
    with max(files, key=lambda path: path.stat().st_size).open("r+b") as file:
        assert len(file.read()) > 16 * MIB, "the replica has no data to damage"
        file.seek(8 * MIB)
        file.write(b"damage" * MIB)
    ended = _wait(guest, guest.client.migrate_vm(guest.name, target.name).id)
    assert ended.state is OperationState.COMPLETED, ended.message
    assert ended.replica is not None and "damaged" in ended.replica.reason, ended.replica


def missing_bitmap(guest: ReplicatedGuest) -> None:
    """Kill QEMU, which loses the bitmaps, while the replica cannot be updated."""
    source, target = guest.host, guest.other_host
    target.suspend(DAEMON)
    try:
        source.kill(QEMU)
        wait_until(lambda: not source.find(QEMU), "QEMU has exited")
        wait_until(
            lambda: "unknown" in guest.planned_use().reason, "the plan names the lost bitmap"
        )
        started = guest.client.migrate_vm(guest.name, target.name, force=True)
    finally:
        target.resume(DAEMON)
    ended = _wait(guest, started.id)
    assert ended.state is OperationState.COMPLETED, ended.message
    assert ended.replica is not None and "unknown" in ended.replica.reason, ended.replica
    guest.client.start_vm(guest.name)
    guest.wait_for(WaitCondition.RUNNING)


def failover_to_reversed_replica(guest: ReplicatedGuest) -> None:
    """Lose the target before it resumes the guest, and start the VM from the source's old disks."""
    source, target = guest.host, guest.other_host
    counted = guest.check_disks()
    held = HeldMigration(guest.env, guest.vm, source, target)
    try:
        held.begin(Phase.COMPLETING)
        guest.env.lab("kill", target.name)
    finally:
        guest.env.breakpoint_filter.heal()
    _fail_over(guest, source, target, counted)


def failover_to_lent_replica(guest: ReplicatedGuest) -> None:
    """Lose the source after the disks were sent, and start the VM from the rolled-back replica."""
    source, target = guest.host, guest.other_host
    guest.client.stop_vm(guest.name, timeout_seconds=int(TIMEOUT_SECONDS))  # updates the replica
    guest.wait_for(WaitCondition.STOPPED)
    counted = guest.check_disks()
    guest.client.start_vm(guest.name)
    guest.wait_for(WaitCondition.RUNNING)
    # The start causes another update, which must end first. `HeldMigration` would mistake its
    # connection for one of the migration.
    started_at = guest.counted()
    wait_until(lambda: guest.counted() > started_at + 40, "the guest has run for ten seconds")
    guest.write_changes(expected=False)
    held = HeldMigration(guest.env, guest.vm, source, target)
    try:
        held.begin(Phase.SWITCHING)
        guest.env.lab("kill", source.name)
    finally:
        held.release()
    _fail_over(guest, target, source, counted)


def _fail_over(guest: ReplicatedGuest, survivor: Host, lost: Host, counted: int) -> None:
    def has_failed_over() -> bool:
        try:
            guest.client.recover_vm(guest.name, survivor.name, host_is_off=True)
        except BlixardError:  # the lost node has not been unreachable for long enough
            return False
        return True

    try:
        wait_until(has_failed_over, "the VM can fail over")
        guest.wait_for(WaitCondition.RUNNING)
        assert guest.host.name == survivor.name
        guest.check_disks(counted)
    finally:
        guest.env.lab("start", lost.name)


def _wait(guest: ReplicatedGuest, operation: str) -> Operation:
    return guest.client.wait_operation(operation, timeout_seconds=2 * TIMEOUT_SECONDS)


def _wait_for_file(guest: ReplicatedGuest, name: str, *hosts: Host) -> Host:
    """Return the first host that has the file. The file may exist for only a few milliseconds."""
    paths = {host: host.path(f"{DATA}/vms/{guest.uuid}/{name}") for host in hosts}
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        for host, path in paths.items():
            if path.exists():
                return host
        time.sleep(0.002)
    raise AssertionError(f"{name} did not appear")


def _check_and_migrate(guest: ReplicatedGuest) -> None:
    """Check the VM's disks, and then use the replica, so that the next check covers it too."""
    wait_until(lambda: not list(placement_problems(guest.env, guest.name)), "the VM runs once")
    guest.check_disks()
    wait_until(lambda: guest.planned_use().used, "the replica can be used")
    migrate(guest)


CASES: Mapping[str, Callable[[ReplicatedGuest], object]] = {
    "there-and-back": there_and_back,
    "restart": restart,
    "stopped": stopped,
    "cancel/preparing": partial(cancel, Phase.PREPARING),
    "cancel/transferring": partial(cancel, Phase.TRANSFERRING),
    "target-daemon/kill/lending": partial(kill_at, "rollback.note", DAEMON),
    "source-daemon/kill/splitting": partial(kill_at, "overlay-root.qcow2", DAEMON),
    "source-daemon/kill/splitting-offline": partial(
        kill_at, "changes-root.qcow2", DAEMON, offline=True
    ),
    "source-daemon/kill/merging": partial(kill_during_merge, DAEMON),
    "source-qemu/kill/merging": partial(kill_during_merge, QEMU),
    "damaged-replica": damaged_replica,
    "missing-bitmap": missing_bitmap,
    "failover/reversed": failover_to_reversed_replica,
    "failover/lent": failover_to_lent_replica,
}
"""The cases by name. The caller changes the disks before each case, and checks them afterwards."""
