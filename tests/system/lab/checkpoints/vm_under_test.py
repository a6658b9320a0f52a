"""The VM of one attempt: it is backed up and copied, and these are held against its disks."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from blixard.model.errors import BlixardError
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, VmSpec, VmState, WaitCondition
from blixard.replication import index
from blixard.replication.index import ROOT_DISK_KEY
from tests.system.lab.checkpoints import guest
from tests.system.lab.checkpoints.compare import fetched, merged, require_equal
from tests.system.lab.checkpoints.filesystems import COPIES, SCRATCH, VMS
from tests.system.lab.moves.cluster import Stand, until
from tests.system.lab.moves.host import Host

IMAGE = "writing"
SECONDS = 180.0
VOLUME_MIB = 256
OFTEN, NEVER = 3, 86_400


class Subject:
    """A VM with a volume and one copy, on a host of `stand`."""

    def __init__(
        self,
        stand: Stand,
        node: str,
        *,
        disk_mib: int = guest.DISK_MIB,
        volume_mib: int = VOLUME_MIB,
    ) -> None:
        self.stand = stand
        self.client = stand.whoever
        self.name = f"writes-{random.randbytes(3).hex()}"
        self.uuid = ""
        self._node = node
        self._disk_mib, self._volume_mib = disk_mib, volume_mib
        self._written_mib = 0

    def make(self) -> None:
        """It runs afterwards, and has its first copy and backup."""
        spec = VmSpec(
            name=self.name,
            image=IMAGE,
            memory_mib=32,
            disk_mib=self._disk_mib,
            disks=(DiskSpec(volume=self.name, size_mib=self._volume_mib),),
            protect=Protect(copies=1, every_seconds=NEVER),
        )
        self.uuid = self.client.create_vm(spec, power=Power.RUNNING, on_node=self._node).uuid
        self.wait(WaitCondition.RUNNING)
        self.until_it_writes()
        self.write(1)
        self.until_copied(0)
        self.client.backup_vm(self.name)

    def remove(self) -> None:
        """With its backups, and what was restored from them."""
        for name in (self.name, f"{self.name}-restored"):
            with suppress(BlixardError):
                volumes = self.client.volumes(vm=name)
                self.client.delete_vm(name, force=True)
                self.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
                for volume in volumes:
                    self.client.delete_volume(volume.name)
        with suppress(BlixardError):
            self.client.delete_vm_backups([one.id for one in self.client.vm_backups(self.name)])

    @property
    def host(self) -> Host:
        """Where it is."""
        return self.stand.hosts[self.client.vm(self.name).node]

    @property
    def holder(self) -> Host:
        """Where its copy is."""
        protection = self.client.vm(self.name).status.protection
        assert protection is not None
        return self.stand.hosts[protection.copies[0].node]

    @property
    def state(self) -> VmState:
        """As the cluster tells it."""
        return self.client.vm(self.name).status.state

    def wait(self, condition: WaitCondition) -> None:
        """Until it is so."""
        self.client.wait_vm(self.name, [condition], timeout_seconds=SECONDS)

    def copy_every(self, seconds: int) -> None:
        """Set the interval of its copy."""
        spec = VmSpec(name=self.name, protect=Protect(copies=1, every_seconds=seconds))
        self.client.update_vm(spec, update_mask=["protect"])

    def until_copied(self, after_ms: int) -> None:
        """Until its copy is of a later checkpoint."""
        self.until(lambda: self._copied_at() > after_ms, "the copy is renewed")

    def until_it_writes(self) -> None:
        """Until its guest has written some more."""
        host = self.host

        def writes() -> str:
            told = host.run("virsh", "domblkstat", self.uuid, "vda", check=False)
            return told.partition("wr_req")[2].partition("\n")[0].strip()

        before = int(writes() or 0)
        self.until(lambda: int(writes() or 0) > before + 3, "the guest writes")

    def until(self, holds: Callable[[], object], what: str) -> None:
        """Look until it is so; a cluster that does not answer is asked again."""

        def asked() -> object:
            with suppress(BlixardError):
                return holds()
            return False

        until(asked, what, SECONDS)

    def write(self, mib: int) -> None:
        """Have QEMU write noise to a new part of the volume: the guest's BIOS does not see it."""
        host, noise = self.host, "/var/tmp/noise"
        host.path(noise).write_bytes(random.randbytes(mib << 20))
        host.path(noise).chmod(0o644)
        device = f"/machine/peripheral/ua-volume-{self.name}/virtio-backend"
        line = f'qemu-io -d {device} "write -s {noise} {self._written_mib}M {mib}M"'
        host.run("virsh", "qemu-monitor-command", "--hmp", self.uuid, line)
        self._written_mib += mib

    def is_read(self, host: Host) -> bool:
        """Whether there is a reading of the running guest, or the beginning of one."""
        return any(host.path(SCRATCH).glob(f"domain-*/blixard-{self.uuid}-*"))

    def is_served(self, host: Host) -> bool:
        """Whether the checkpoint of a reading has been taken."""
        said = host.run("virsh", "qemu-monitor-command", self.uuid, "query-block-exports")
        return bool(json.loads(said)["return"])

    def copy_files(self) -> set[str]:
        """Those of its copy's disks: a new chain gets new ones."""
        whole = index.read(self.holder.path(f"{COPIES}/{self.uuid}")).whole
        return set() if whole is None else whole.files

    def stop_and_compare(self) -> int:
        """Its last backup and its copy are its stopped disks; how many MiB these take."""
        self.client.stop_vm(self.name)
        self.wait(WaitCondition.STOPPED)
        stopped_ms = int(time.time() * 1000)
        assert self.client.backup_vm(self.name).incremental, "an orderly stop ended the chain"
        again = f"{self.name}-restored"
        self.client.restore_vm(self.name, new_name=again, power=Power.STOPPED)
        self.client.wait_vm(again, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
        self.until(lambda: self._copy_rests(stopped_ms), "the copy has the last changes")
        with TemporaryDirectory(dir="/var/tmp") as name:
            directory = Path(name)
            (directory / "image").write_bytes(guest.boot_sector())
            stopped = self._disks(self.name, directory)
            require_equal("the backup", self._disks(again, directory), stopped)
            copy = merged(fetched(self.holder, f"{COPIES}/{self.uuid}", directory))
            copy = {key if key == ROOT_DISK_KEY else "volume": disk for key, disk in copy.items()}
            require_equal("the copy", copy, stopped)
            mib = {key: disk.stat().st_size >> 20 for key, disk in stopped.items()}
        assert min(mib.values()) >= 1, f"next to nothing was written: {mib}"
        return sum(mib.values())

    def _disks(self, name: str, directory: Path) -> dict[str, Path]:
        vm, (volume,) = self.client.vm(name), self.client.volumes(vm=name)
        host = self.stand.hosts[vm.node]
        return {
            ROOT_DISK_KEY: fetched(host, f"{VMS}/{vm.uuid}/root.qcow2", directory),
            "volume": fetched(host, f"/var/lib/blixard/volumes/{volume.uuid}.qcow2", directory),
        }

    def _copied_at(self) -> int:
        protection = self.client.vm(self.name).status.protection
        return 0 if protection is None else protection.taken_at_ms

    def _copy_rests(self, stopped_ms: int) -> bool:
        """The copy of a VM that is off does not age; any other is a second old by then."""
        protection = self.client.vm(self.name).status.protection
        assert protection is not None
        later = time.time() * 1000 - max(stopped_ms, protection.taken_at_ms) > 2000
        return later and not protection.late and not protection.age_seconds
