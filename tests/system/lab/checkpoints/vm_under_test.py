"""The VM of one test case, whose backup and replica are compared with its disks."""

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
from tests.support.waiting import wait_until
from tests.system.lab.checkpoints import guest
from tests.system.lab.checkpoints.compare import fetch_disks, merge_replica, require_equal
from tests.system.lab.checkpoints.filesystems import REPLICAS, SCRATCH, VMS
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.host import Host

IMAGE = "writing"
SECONDS = 180.0
VOLUME_MIB = 256
OFTEN, NEVER = 3, 86_400


class VmUnderTest:
    """A VM with a volume and one replica, on a lab host."""

    def __init__(
        self,
        env: LabEnvironment,
        node: str,
        *,
        disk_mib: int = guest.DISK_MIB,
        volume_mib: int = VOLUME_MIB,
    ) -> None:
        self.env = env
        self.client = env.cluster_client
        self.name = f"writes-{random.randbytes(3).hex()}"
        self.uuid = ""
        self._node = node
        self._disk_mib, self._volume_mib = disk_mib, volume_mib
        self._written_mib = 0

    def create(self) -> None:
        """Create and start the VM, and wait for its first replica and backup."""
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
        self.wait_for_writes()
        self.write(1)
        self.wait_for_replica(0)
        self.client.backup_vm(self.name)

    def remove(self) -> None:
        """Delete the VM, its backups and its restored copy."""
        for name in (self.name, f"{self.name}-restored"):
            with suppress(BlixardError):
                volumes = self.client.volumes(vm=name)
                self.client.delete_vm(name, force=True)
                self.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=SECONDS)
                for volume in volumes:
                    self.client.delete_volume(volume.name)
        with suppress(BlixardError):
            self.client.delete_vm_backups(
                [backup.id for backup in self.client.vm_backups(self.name)]
            )

    @property
    def host(self) -> Host:
        """The host that runs the VM."""
        return self.env.hosts[self.client.vm(self.name).node]

    @property
    def replica_host(self) -> Host:
        """The host that has the replica."""
        protection = self.client.vm(self.name).status.protection
        assert protection is not None
        return self.env.hosts[protection.copies[0].node]

    @property
    def state(self) -> VmState:
        """The VM's state, as the cluster reports it."""
        return self.client.vm(self.name).status.state

    def wait(self, condition: WaitCondition) -> None:
        """Wait for a condition of the VM."""
        self.client.wait_vm(self.name, [condition], timeout_seconds=SECONDS)

    def replicate_every(self, seconds: int) -> None:
        """Set the replication interval."""
        spec = VmSpec(name=self.name, protect=Protect(copies=1, every_seconds=seconds))
        self.client.update_vm(spec, update_mask=["protect"])

    def wait_for_replica(self, after_ms: int) -> None:
        """Wait until the replica has a checkpoint that is newer than `after_ms`."""
        self.until(lambda: self._replicated_at() > after_ms, "the replica is updated")

    def wait_for_writes(self) -> None:
        """Wait until the guest has made several more writes."""
        host = self.host

        def writes() -> str:
            output = host.run("virsh", "domblkstat", self.uuid, "vda", check=False)
            return output.partition("wr_req")[2].partition("\n")[0].strip()

        before = int(writes() or 0)
        self.until(lambda: int(writes() or 0) > before + 3, "the guest writes")

    def until(self, condition: Callable[[], object], what: str) -> None:
        """Poll until a condition holds, ignoring API errors."""

        def check() -> object:
            with suppress(BlixardError):
                return condition()
            return False

        wait_until(check, what, SECONDS)

    def write(self, mib: int, host: Host | None = None) -> None:
        """Write random data to the volume through QEMU, because the BIOS does not see it."""
        host, noise = host or self.host, "/var/tmp/noise"
        host.path(noise).write_bytes(random.randbytes(mib << 20))
        host.path(noise).chmod(0o644)
        device = f"/machine/peripheral/ua-volume-{self.name}/virtio-backend"
        line = f'qemu-io -d {device} "write -s {noise} {self._written_mib}M {mib}M"'
        host.run("virsh", "qemu-monitor-command", "--hmp", self.uuid, line)
        self._written_mib += mib

    def overwrite(self, mib: int, host: Host) -> None:
        """Write over the end of the earlier writes. Calls no daemon, which may be suspended."""
        self._written_mib -= mib
        self.write(mib, host)

    def has_export(self, host: Host) -> bool:
        """Return whether an export of the running guest is open or being opened."""
        return any(host.path(SCRATCH).glob(f"domain-*/blixard-{self.uuid}-*"))

    def is_export_ready(self, host: Host) -> bool:
        """Return whether the export's checkpoint has been taken."""
        output = host.run("virsh", "qemu-monitor-command", self.uuid, "query-block-exports")
        return bool(json.loads(output)["return"])

    def replica_files(self) -> set[str]:
        """Return the names of the replica's disk files, which change when a new chain starts."""
        point = index.read(self.replica_host.path(f"{REPLICAS}/{self.uuid}")).whole
        return set() if point is None else point.files

    def stop_and_compare(self) -> int:
        """Stop the VM, and check that its last backup and its replica equal its disks.

        Returns the size of the disks in MiB.
        """
        self.client.stop_vm(self.name)
        self.wait(WaitCondition.STOPPED)
        stopped_ms = int(time.time() * 1000)
        assert self.client.backup_vm(self.name).incremental, "an orderly stop ended the chain"
        restored = f"{self.name}-restored"
        node = self.client.vm(self.name).node
        self.client.restore_vm(self.name, new_name=restored, node=node, power=Power.STOPPED)
        self.client.wait_vm(restored, [WaitCondition.DEFINED], timeout_seconds=SECONDS)
        self.until(lambda: self._is_replica_current(stopped_ms), "the replica has the last changes")
        with TemporaryDirectory(dir="/var/tmp") as name:
            directory = Path(name)
            (directory / "image").write_bytes(guest.boot_sector())
            stopped = self._disks(self.name, directory)
            require_equal("the backup", self._disks(restored, directory), stopped)
            replica = merge_replica(
                fetch_disks(self.replica_host, f"{REPLICAS}/{self.uuid}", directory)
            )
            replica = {
                key if key == ROOT_DISK_KEY else "volume": disk for key, disk in replica.items()
            }
            require_equal("the replica", replica, stopped)
            mib = {key: disk.stat().st_size >> 20 for key, disk in stopped.items()}
        assert min(mib.values()) >= 1, f"too little was written: {mib}"
        return sum(mib.values())

    def _disks(self, name: str, directory: Path) -> dict[str, Path]:
        vm, (volume,) = self.client.vm(name), self.client.volumes(vm=name)
        host = self.env.hosts[vm.node]
        return {
            ROOT_DISK_KEY: fetch_disks(host, f"{VMS}/{vm.uuid}/root.qcow2", directory),
            "volume": fetch_disks(host, f"/var/lib/blixard/volumes/{volume.uuid}.qcow2", directory),
        }

    def _replicated_at(self) -> int:
        protection = self.client.vm(self.name).status.protection
        return 0 if protection is None else protection.taken_at_ms

    def _is_replica_current(self, stopped_ms: int) -> bool:
        """The replica of a stopped VM has no lag. Any other replica has a lag after two seconds."""
        protection = self.client.vm(self.name).status.protection
        assert protection is not None
        later = time.time() * 1000 - max(stopped_ms, protection.taken_at_ms) > 2000
        return later and not protection.late and not protection.age_seconds
