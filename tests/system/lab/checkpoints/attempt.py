"""One fault, done while a backup or a copy is held in the middle of its reading."""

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
from tests.system.lab.checkpoints.filesystems import COPIES, SCRATCH, VMS, filled, frozen
from tests.system.lab.checkpoints.vm_under_test import NEVER, OFTEN, SECONDS, Subject
from tests.system.lab.moves.breakpoints import DAEMON, LIBVIRTD
from tests.system.lab.moves.cluster import NAMES, Stand
from tests.system.lab.moves.faults import QEMU
from tests.system.lab.moves.host import Host

BURST_MIB = 48
"""More than a backup or a connection takes in before it waits."""


class Reader(StrEnum):
    BACKUP = "backup"
    COPY = "copy"


class Fault(StrEnum):
    KILL_DAEMON = "kill-daemon"
    KILL_LIBVIRTD = "kill-libvirtd"
    KILL_QEMU = "kill-qemu"
    KILL_HOLDER = "kill-holder"
    FULL_SOURCE = "full-source"
    FULL_SCRATCH = "full-scratch"
    FULL_TARGET = "full-target"
    CUT = "cut"
    MOVE = "move"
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
    if (reader, fault) != (Reader.BACKUP, Fault.KILL_HOLDER)
)
NEW_CHAIN = {Fault.KILL_QEMU, Fault.REVERT}


def attempt(stand: Stand, store: Path, cell: Cell) -> str:
    """What was seen. :raises AssertionError: or whatever else went wrong."""
    # The first host has Debian 13, whose guests move safely without KVM; the second has 12.
    on_first = cell.fault is Fault.MOVE or CELLS.index(cell) % 4 in {0, 3}
    stand.lead()
    subject = Subject(stand, NAMES[0 if on_first else 1])
    try:
        subject.make()
        return _Attempt(subject, store, cell).run()
    finally:
        stand.tidy(None)
        subject.remove()


class _Attempt:
    def __init__(self, subject: Subject, store: Path, cell: Cell) -> None:
        self._subject, self._store, self._cell = subject, store, cell
        self._client = subject.client
        self._source, self._holder = subject.host, subject.holder
        (self._third,) = set(NAMES) - {self._source.name, self._holder.name}
        self._held = ExitStack()
        self._backup: Future[VmBackup] | None = None

    def run(self) -> str:
        subject, client, fault = self._subject, self._client, self._cell.fault
        if client.members().leader != self._third:
            client.transfer_leadership(self._third)
        if fault is Fault.REVERT:
            client.create_snapshot(subject.name, "before")
            client.wait_snapshot(subject.name, "before")
        subject.until(lambda: not subject.is_read(self._source), "nobody reads")
        files, guest = subject.copy_files(), self._source.find(QEMU, subject.uuid)
        subject.write(BURST_MIB)
        with ThreadPoolExecutor(1) as beside, self._held:
            self._hold(beside)
            self._harms()[fault]()
        said = [self._outcome()]

        subject.until(lambda: subject.state is VmState.RUNNING, "the guest runs")
        subject.until_it_writes()
        if fault not in {*NEW_CHAIN, Fault.MOVE}:
            assert self._source.find(QEMU, subject.uuid) == guest, "the guest has another process"
        subject.write(1)
        subject.copy_every(OFTEN)
        subject.until_copied(int(time.time() * 1000))
        backups = [client.backup_vm(subject.name)]
        backups += client.vm_backups(subject.name)[1:]
        goes_on = all(one.incremental for one in backups), subject.copy_files() == files
        if self._cell == (Reader.BACKUP, Fault.FULL_SCRATCH) and not goes_on[0]:
            # It may have gone on at a second checkpoint before it was refused.
            said.append("the next one read everything")
            goes_on = True, goes_on[1]
        assert goes_on == (fault not in NEW_CHAIN,) * 2, f"chains go on: {goes_on}; {said[0]}"
        subject.copy_every(NEVER)
        hosts = subject.stand.hosts.values()
        subject.until(lambda: not any(map(subject.is_read, hosts)), "no scratch file is left")
        said.append("new chains" if fault in NEW_CHAIN else "same chains")
        said.append(f"{subject.stop_and_compare()} MiB equal")
        return "; ".join(filter(None, said))

    def _hold(self, beside: ThreadPoolExecutor) -> None:
        """Have a reading begin, and what it is written to stand still until `_held` is closed."""
        subject = self._subject
        if self._cell.reader is Reader.BACKUP:
            asked = subject.stand.ask(self._third)
            self._backup = beside.submit(asked.backup_vm, subject.name)
            hold = frozen(self._store)
        else:
            subject.copy_every(OFTEN)
            hold = _halted(self._holder)
        deadline = time.monotonic() + SECONDS
        while not subject.is_read(self._source):
            assert time.monotonic() < deadline, "no reading begins"
            time.sleep(0.005)  # sooner than the reading ends
        self._held.enter_context(hold)
        subject.until(lambda: subject.is_served(self._source), "the checkpoint is taken")

    def _outcome(self) -> str:
        if self._backup is None:
            return ""
        try:
            return f"that backup ended on {self._backup.result().node}"
        except BlixardError as error:
            return f"that backup failed ({error.message[:110]})"

    def _harms(self) -> dict[Fault, Callable[[], object]]:
        return {
            Fault.KILL_DAEMON: lambda: self._source.kill(DAEMON),
            Fault.KILL_LIBVIRTD: lambda: self._source.kill(LIBVIRTD),
            Fault.KILL_QEMU: self._kill_qemu,
            Fault.KILL_HOLDER: lambda: self._holder.kill(DAEMON),
            Fault.FULL_SOURCE: self._fill_source,
            Fault.FULL_SCRATCH: self._fill_scratch,
            Fault.FULL_TARGET: self._fill_target,
            Fault.CUT: self._cut,
            Fault.MOVE: self._move,
            Fault.REVERT: self._revert,
        }

    def _kill_qemu(self) -> None:
        subject = self._subject
        self._source.kill(QEMU, subject.uuid)
        self._held.close()
        subject.until(lambda: subject.state is VmState.FAILED, "the VM is shown as failed")
        self._client.start_vm(subject.name)

    def _fill_source(self) -> None:
        """The guest stands still for it, as it would without a reading."""
        subject = self._subject
        with filled(self._source.path(VMS)):
            subject.until(lambda: subject.state is VmState.PAUSED, "the guest is paused")
            self._held.close()
            self._until_it_has_ended()
            self._client.backup_vm(subject.name)  # which needs no room there
        self._client.resume_vm(subject.name)

    def _fill_scratch(self) -> None:
        """Nearly, under a copy. Under a backup all at once, which halts the guest for a moment."""
        with filled(self._source.path(SCRATCH), but_mib=32 if self._backup is None else 0):
            self._until_it_has_ended()
            self._held.close()
            self._subject.until_it_writes()

    def _fill_target(self) -> None:
        """The source stands still until it is full: nobody fills a file system that is frozen."""
        with ExitStack() as full:
            with _halted(self._source):
                if self._backup is not None:
                    self._held.close()
                place = self._holder.path(COPIES) if self._backup is None else self._store
                full.enter_context(filled(place))
            self._held.close()
            if self._backup is None:
                self._subject.until(lambda: re.search("full|space", self._note()), "it is told")
            else:
                assert self._backup.exception() is not None, "a backup fits into a full store"

    def _cut(self) -> None:
        lab = self._subject.stand.lab
        lab("cut", self._source.name)
        self._held.close()
        self._until_it_has_ended()
        lab("heal")

    def _move(self) -> None:
        """The reading is held all the while, and holds up nothing."""
        asked, name = self._subject.stand.ask(self._third), self._subject.name
        begun = asked.migrate_vm(name, self._third)
        ended = asked.wait_operation(begun.id, timeout_seconds=SECONDS)
        node = asked.vm(name).node
        assert node == self._third, f"it does not move: {ended.message}"

    def _revert(self) -> None:
        asked, name = self._subject.stand.ask(self._third), self._subject.name
        asked.revert_vm(name, "before")
        self._subject.until(lambda: not asked.vm(name).reverting_to, "it is reverted")
        asked.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=SECONDS)

    def _until_it_has_ended(self) -> None:
        self._subject.until(lambda: not self._subject.is_read(self._source), "the reading ends")

    def _note(self) -> str:
        protection = self._client.vm(self._subject.name).status.protection
        return "" if protection is None else " ".join(one.message for one in protection.copies)


@contextmanager
def _halted(host: Host) -> Iterator[None]:
    host.halt(DAEMON)
    try:
        yield
    finally:
        host.go_on(DAEMON)
