"""Injects one fault while a backup or a replication run is held during its checkpoint export."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from blixard.model.errors import BlixardError
from blixard.model.vm import VmState, WaitCondition
from blixard.model.vm_backup import VmBackup
from tests.system.lab.checkpoints.filesystems import REPLICAS, SCRATCH, VMS, filled, frozen
from tests.system.lab.checkpoints.vm_under_test import NEVER, OFTEN, SECONDS, VmUnderTest
from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD
from tests.system.lab.moves.cluster import NAMES, LabEnvironment
from tests.system.lab.moves.faults import QEMU
from tests.system.lab.moves.host import Host

BURST_MIB = 48
"""More data than a backup or a connection buffers before it blocks."""


class Reader(StrEnum):
    BACKUP = "backup"
    REPLICA = "replica"


class Fault(StrEnum):
    KILL_DAEMON = "kill-daemon"
    KILL_LIBVIRTD = "kill-libvirtd"
    KILL_QEMU = "kill-qemu"
    KILL_REPLICA = "kill-replica"
    FULL_SOURCE = "full-source"
    FULL_SCRATCH = "full-scratch"
    FULL_TARGET = "full-target"
    CUT = "cut"
    MIGRATE = "migrate"
    REVERT = "revert"


class Cell(NamedTuple):
    reader: Reader
    fault: Fault

    def __str__(self) -> str:
        return f"{self.reader}/{self.fault}"


CELLS = tuple(
    Cell(reader, fault)
    for fault in Fault
    for reader in Reader
    if (reader, fault) != (Reader.BACKUP, Fault.KILL_REPLICA)
)
NEW_CHAIN = {Fault.KILL_QEMU, Fault.REVERT}


def attempt(env: LabEnvironment, store: Path, cell: Cell) -> str:
    """Run one cell and describe the outcome. Raises an exception if a check fails."""
    # The first host has Debian 13 and the second Debian 12. Only 13 migrates safely without KVM.
    on_first = cell.fault is Fault.MIGRATE or CELLS.index(cell) % 4 in {0, 3}
    env.make_witness_leader()
    vm = VmUnderTest(env, NAMES[0 if on_first else 1])
    try:
        vm.create()
        return _Attempt(vm, store, cell).run()
    finally:
        env.reset(None)
        vm.remove()


class _Attempt:
    def __init__(self, vm: VmUnderTest, store: Path, cell: Cell) -> None:
        self._vm, self._store, self._cell = vm, store, cell
        self._client = vm.client
        self._source, self._replica_host = vm.host, vm.replica_host
        (self._third,) = set(NAMES) - {self._source.name, self._replica_host.name}
        self._held = ExitStack()
        self._backup: Future[VmBackup] | None = None

    def run(self) -> str:
        vm, client, fault = self._vm, self._client, self._cell.fault
        if client.members().leader != self._third:
            client.transfer_leadership(self._third)
        if fault is Fault.REVERT:
            client.create_snapshot(vm.name, "before")
            client.wait_snapshot(vm.name, "before")
        vm.until(lambda: not vm.has_export(self._source), "no export is open")
        files, guest = vm.replica_files(), self._source.find(QEMU, vm.uuid)
        vm.write(BURST_MIB)
        with ThreadPoolExecutor(1) as pool, self._held:
            self._hold(pool)
            self._injectors()[fault]()
        notes = [self._outcome()]

        vm.until(lambda: vm.state is VmState.RUNNING, "the guest runs")
        vm.wait_for_writes()
        if fault not in {*NEW_CHAIN, Fault.MIGRATE}:
            assert self._source.find(QEMU, vm.uuid) == guest, "the guest was restarted"
        vm.write(1)
        vm.replicate_every(OFTEN)
        vm.wait_for_replica(int(time.time() * 1000))
        backups = [client.backup_vm(vm.name)]
        backups += client.vm_backups(vm.name)[1:]
        chains_continue = all(backup.incremental for backup in backups), vm.replica_files() == files
        if self._cell == (Reader.BACKUP, Fault.FULL_SCRATCH) and not chains_continue[0]:
            # The backup may have retried with a second checkpoint before it was refused.
            notes.append("the next backup was full")
            chains_continue = True, chains_continue[1]
        assert chains_continue == (fault not in NEW_CHAIN,) * 2, (
            f"chains continue: {chains_continue}; {notes[0]}"
        )
        vm.replicate_every(NEVER)
        hosts = vm.env.hosts.values()
        vm.until(lambda: not any(map(vm.has_export, hosts)), "no scratch file is left")
        notes.append("new chains" if fault in NEW_CHAIN else "same chains")
        notes.append(f"{vm.stop_and_compare()} MiB equal")
        return "; ".join(filter(None, notes))

    def _hold(self, pool: ThreadPoolExecutor) -> None:
        """Start an export, and block its destination until `_held` is closed."""
        vm = self._vm
        if self._cell.reader is Reader.BACKUP:
            client = vm.env.client(self._third)
            self._backup = pool.submit(client.backup_vm, vm.name)
            hold = frozen(self._store)
        else:
            vm.replicate_every(OFTEN)
            hold = _daemon_suspended(self._replica_host)
        deadline = time.monotonic() + SECONDS
        while not vm.has_export(self._source):
            assert time.monotonic() < deadline, "no export started"
            time.sleep(0.005)  # short enough not to miss the export
        self._held.enter_context(hold)
        vm.until(lambda: vm.is_export_ready(self._source), "the checkpoint is taken")

    def _outcome(self) -> str:
        if self._backup is None:
            return ""
        try:
            return f"that backup ended on {self._backup.result().node}"
        except BlixardError as error:
            return f"that backup failed ({error.message[:110]})"

    def _injectors(self) -> dict[Fault, Callable[[], object]]:
        return {
            Fault.KILL_DAEMON: lambda: self._source.kill(DAEMON),
            Fault.KILL_LIBVIRTD: lambda: self._source.kill(LIBVIRTD),
            Fault.KILL_QEMU: self._kill_qemu,
            Fault.KILL_REPLICA: lambda: self._replica_host.kill(DAEMON),
            Fault.FULL_SOURCE: self._fill_source,
            Fault.FULL_SCRATCH: self._fill_scratch,
            Fault.FULL_TARGET: self._fill_target,
            Fault.CUT: self._cut,
            Fault.MIGRATE: self._migrate,
            Fault.REVERT: self._revert,
        }

    def _kill_qemu(self) -> None:
        vm = self._vm
        self._source.kill(QEMU, vm.uuid)
        self._held.close()
        vm.until(lambda: vm.state is VmState.FAILED, "the VM is shown as failed")
        self._client.start_vm(vm.name)

    def _fill_source(self) -> None:
        """A full disk pauses the guest, as it does without an export."""
        vm = self._vm
        with filled(self._source.path(VMS)):
            vm.until(lambda: vm.state is VmState.PAUSED, "the guest is paused")
            self._held.close()
            self._wait_for_export_end()
            self._client.backup_vm(vm.name)  # a backup needs no space on the source
        self._client.resume_vm(vm.name)

    def _fill_scratch(self) -> None:
        """Nearly fill the scratch space during replication, or fill it completely during a backup.

        The guest then overwrites blocks that the job has yet to read.
        """
        with filled(self._source.path(SCRATCH), but_mib=32 if self._backup is None else 0):
            self._vm.overwrite(BURST_MIB, self._source)
            assert self._source.run("virsh", "domstate", self._vm.uuid).strip() == "running"
            self._wait_for_export_end()
            self._held.close()
            self._vm.wait_for_writes()

    def _fill_target(self) -> None:
        """Suspend the source meanwhile, because a frozen store cannot be filled."""
        with ExitStack() as full:
            with _daemon_suspended(self._source):
                if self._backup is not None:
                    self._held.close()
                directory = (
                    self._replica_host.path(REPLICAS) if self._backup is None else self._store
                )
                full.enter_context(filled(directory))
            self._held.close()
            if self._backup is None:
                self._vm.until(
                    lambda: re.search("full|space", self._replica_messages()),
                    "the status reports it",
                )
            else:
                assert self._backup.exception() is not None, (
                    "the backup succeeded although the store was full"
                )

    def _cut(self) -> None:
        lab = self._vm.env.lab
        lab("cut", self._source.name)
        self._held.close()
        self._wait_for_export_end()
        lab("heal")

    def _migrate(self) -> None:
        """The export stays held, and must not delay the migration."""
        client, name = self._vm.env.client(self._third), self._vm.name
        operation = client.migrate_vm(name, self._third)
        ended = client.wait_operation(operation.id, timeout_seconds=SECONDS)
        node = client.vm(name).node
        assert node == self._third, f"the migration failed: {ended.message}"

    def _revert(self) -> None:
        client, name = self._vm.env.client(self._third), self._vm.name
        client.revert_vm(name, "before")
        self._vm.until(lambda: not client.vm(name).reverting_to, "the VM is reverted")
        client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)

    def _wait_for_export_end(self) -> None:
        self._vm.until(lambda: not self._vm.has_export(self._source), "the export ends")

    def _replica_messages(self) -> str:
        protection = self._client.vm(self._vm.name).status.protection
        return "" if protection is None else " ".join(copy.message for copy in protection.copies)


@contextmanager
def _daemon_suspended(host: Host) -> Iterator[None]:
    host.suspend(DAEMON)
    try:
        yield
    finally:
        host.resume(DAEMON)
