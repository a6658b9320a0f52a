"""A replicated VM whose disk content is known at all times, and the comparison with its disks.

The guest writes each number that it counts to its root disk. Larger writes and discards are made
through QEMU's monitor, which sends them along the same path as the guest's own requests.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.model.errors import BlixardError
from blixard.model.operation import ReplicaUse
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, Vm, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import (
    MEMORY_MIB,
    NAMES,
    TIMEOUT_SECONDS,
    WITNESS,
    LabEnvironment,
)
from tests.system.lab.moves.guest import SECTOR_BYTES, boot_sector, counts, offset_of
from tests.system.lab.moves.host import Host

IMAGE = "writing"
ROOT_MIB, VOLUME_MIB = 96, 32
COUNTING_BYTES = 64 * MIB
"""The part of the root disk that is reserved for the guest's numbers."""
DATA = "/var/lib/blixard"
_RAW_COPY = "/var/tmp/disk.raw"


class ReplicatedGuest:
    """A running VM on one of the first two hosts, with its replica on the other.

    The VM has a writable and a read-only volume. Its replica is updated only after a start, a stop
    or a migration.
    """

    def __init__(self, env: LabEnvironment) -> None:
        self.env, self.client = env, env.client()
        self.name = name = f"onto-{random.randbytes(3).hex()}"
        if not any(image.name == IMAGE for image in self.client.images()):
            with TemporaryDirectory() as directory:
                (sector := Path(directory, "writing.img")).write_bytes(boot_sector(writing=True))
                self.client.upload_image(sector, IMAGE, "1")
        self.client.cordon_node(WITNESS)
        disks = (
            DiskSpec(volume=f"{name}-data", size_mib=VOLUME_MIB),
            DiskSpec(volume=f"{name}-fixed", size_mib=VOLUME_MIB, read_only=True),
        )
        spec = VmSpec(
            name=name,
            image=IMAGE,
            memory_mib=MEMORY_MIB,
            disk_mib=ROOT_MIB,
            disks=disks,
        )
        self.uuid = self.client.create_vm(spec, power=Power.RUNNING).uuid
        self.wait_for(WaitCondition.RUNNING)
        volume = self.client.volume(disks[0].volume)
        self.root_disk = f"{DATA}/vms/{self.uuid}/root.qcow2"
        self._volume = f"{DATA}/volumes/{volume.uuid}.qcow2"
        self._devices = {self.root_disk: "virtio-disk0", self._volume: f"ua-volume-{volume.name}"}
        self._expected = {
            self.root_disk: bytearray(boot_sector(writing=True).ljust(ROOT_MIB * MIB, b"\0")),
            self._volume: bytearray(VOLUME_MIB * MIB),
        }
        self._write(
            (path, len(content) - VOLUME_MIB * MIB, VOLUME_MIB * MIB, 0xFF)
            for path, content in self._expected.items()
        )
        # A replica that begins before these writes would stay empty for a day.
        self.client.update_vm(VmSpec(name=name, protect=Protect(copies=1, every_seconds=86_400)))

    @property
    def vm(self) -> Vm:
        """The VM's current record."""
        return self.env.cluster_client.vm(self.name)

    @property
    def host(self) -> Host:
        """The VM's host."""
        return self.env.hosts[self.vm.node]

    @property
    def other_host(self) -> Host:
        """The host that should have the VM's replica."""
        return next(self.env.hosts[name] for name in NAMES if name != self.vm.node)

    def wait_for(self, condition: WaitCondition) -> None:
        """Wait until the VM meets a condition."""
        self.client.wait_vm(self.name, [condition], timeout_seconds=2 * TIMEOUT_SECONDS)

    def planned_use(self) -> ReplicaUse:
        """Return how a migration to the other host would use the replica."""
        try:
            plan = self.client.migrate_vm(self.name, self.other_host.name, dry_run=True)
        except BlixardError as error:  # the previous migration is still cleaning up
            return ReplicaUse(reason=error.message)
        return plan.replica or ReplicaUse(reason="there is no replica")

    def change_disks(self) -> None:
        """Write and discard random ranges of both disks, until the replica lacks such changes."""

        def has_changes() -> bool:
            if not self.planned_use().used:
                return False
            self.write_changes()
            return self.planned_use().changed_bytes >= 2 * MIB

        wait_until(has_changes, "a migration would send changed blocks", 2 * TIMEOUT_SECONDS)

    def write_changes(self, *, expected: bool = True) -> None:
        """Write and discard random ranges once. Without `expected`, the writes must get lost."""
        before = {path: content.copy() for path, content in self._expected.items()}
        offsets = range(MIB, VOLUME_MIB * MIB, BLOCK_BYTES)
        self._write(
            (path, len(content) - random.choice(offsets), length, value)
            for path, content in before.items()
            for length, value in ((MIB, random.randrange(1, 255)), (MIB, 0), (4096, 0x5A))
        )
        if not expected:
            self._expected = before

    def counted(self) -> int:
        """Return how many numbers the guest has printed, in all its boots."""
        return len(self._printed_numbers())

    def check_disks(self, counted: int = 0) -> int:
        """Compare each block of the VM's disks with what was written. Return the guest's number.

        :param counted: a number that the guest is known to have written.
        """
        host = self.host
        counted = max(counted, 0, *self._printed_numbers())
        is_running = self.vm.power is Power.RUNNING
        if is_running:
            self.client.pause_vm(self.name)
            self.wait_for(WaitCondition.PAUSED)
        for path, expected in self._expected.items():
            host.run("qemu-img", "convert", "-U", "-O", "raw", path, _RAW_COPY)
            actual = bytearray(host.path(_RAW_COPY).read_bytes())
            host.path(_RAW_COPY).unlink()
            if path == self.root_disk:
                written = erase_numbers(actual)
                assert written >= counted, f"number {written + 1} of {counted} is not on the disk"
            assert len(actual) == len(expected), f"{path} has the wrong size"
            differing = [
                offset
                for offset in range(0, len(expected), BLOCK_BYTES)
                if actual[offset : offset + BLOCK_BYTES] != expected[offset : offset + BLOCK_BYTES]
            ]
            assert not differing, f"{len(differing)} blocks of {path} differ, first {differing[0]}"
            info = host.run("qemu-img", "info", "-U", path)
            assert "Snapshot list" not in info, f"{path} still has a rollback point"
        if is_running:
            self.client.resume_vm(self.name)
            self.wait_for(WaitCondition.RUNNING)
        names = [path.name for path in host.path(self.root_disk).parent.iterdir()]
        left = [name for name in names if name.startswith(("overlay", "changes", "merge", "roll"))]
        assert not left, f"{', '.join(left)} left on {host.name}"
        return written

    def delete(self) -> None:
        """Delete the VM."""
        self.client.delete_vm(self.name, force=True)

    def _printed_numbers(self) -> list[int]:
        log = self.host.path(f"{DATA}/vms/{self.uuid}/console.log")
        return counts(log.read_text(errors="replace")) if log.exists() else []

    def _write(self, writes: Iterable[tuple[str, int, int, int]]) -> None:
        """Fill each (disk, offset, length) with a byte value. Zeros are written as a discard."""
        commands = []
        for path, offset, length, value in writes:
            device = f"/machine/peripheral/{self._devices[path]}/virtio-backend"
            request = f"write -P {value}" if value else "write -z -u"
            commands += [
                f"""qemu-monitor-command --hmp {self.uuid} 'qemu-io -d {device} "{command}"'"""
                for command in (f"{request} {offset} {length}", "flush")
            ]
            self._expected[path][offset : offset + length] = bytes((value,)) * length
        self.host.run("virsh", "; ".join(commands))


def erase_numbers(disk: bytearray) -> int:
    """Erase the guest's numbers up to the first gap, and return how many there were."""
    number = 1
    while (at := offset_of(number)) < COUNTING_BYTES and disk[at : at + 2] == number.to_bytes(
        2, "little"
    ):
        disk[at : at + SECTOR_BYTES] = bytes(SECTOR_BYTES)
        number += 1
    return number - 1
