"""Copies a VM's host-local files to its shared pool, so that the VM can fail over.

A shared pool is a storage pool that several hosts have mounted, for example over NFS.

libvirt keeps the UEFI variables, the TPM state and the metadata of snapshots on the VM's host. The
VM's node copies these files to the root disk's directory after each change. The file names of the
copies contain the epoch of the run permit, so after a failover the VM's previous node cannot
overwrite the new node's copies.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

import hashlib
from functools import partial
from pathlib import Path

import msgspec
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Firmware, VmState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.desired import desired_domain
from blixard.state.pools.disks import disks_of, is_shared

_BOOT, _SNAPSHOTS = "boot", "snapshots"
_Boot = tuple[bytes, bytes]
"""The UEFI variables and the TPM state."""
_Snapshots = tuple[bytes, dict[str, bytes]]
"""The backend's metadata, and the `VmFiles.snapshot_state` of each snapshot that has one."""


class FailoverFiles:
    """Writes the copies, and remembers which of them are current."""

    def __init__(self, ports: ReconcilePorts) -> None:
        self._ports = ports
        self._saved: dict[Path, object] = {}
        self._earlier: dict[Path, object] = {}

    async def save_all(self, pool: str) -> list[str]:
        """Update the copies of this node's VMs in a pool, and return the errors."""
        self._earlier, self._saved, errors = self._saved, {}, []
        for vm in self._ports.state().vms_on(self._ports.node):
            is_idle = vm.moving is UNSET and not (vm.deleting or vm.recovering)
            if vm.location.pool == pool and is_idle and vm.report.state is not VmState.CREATING:
                try:
                    await self.save(vm, pool, is_periodic=True)
                except BlixardError as error:
                    errors.append(f"VM {vm.name}: {error.message}")
        return errors

    async def save(self, vm: VmRecord, pool: str, *, is_periodic: bool = False) -> None:
        """Update a VM's copies in a pool, if the pool is shared."""
        ports, files = self._ports, self._ports.files(vm.uuid)
        if not is_shared(ports.state(), pool):
            return
        directory = ports.pools.paths.layout(pool).vm(vm.uuid).directory
        # The periodic save skips a paused guest. Such a guest changes nothing, and after a live
        # migration its files are outdated until the guest resumes.
        is_paused = is_periodic and vm.report.state is VmState.PAUSED
        if (vm.spec.firmware is Firmware.UEFI or vm.spec.tpm) and not is_paused:
            variables_file = files.uefi_variables(secure_boot=vm.spec.secure_boot)
            variables = await in_thread(partial(nvram_tpm.read, variables_file))
            tpm = await in_thread(partial(nvram_tpm.read, files.tpm_state))
            if vm.spec.tpm and not tpm:
                tpm = await ports.backend.read_tpm_state(vm.uuid)
            content = msgspec.msgpack.encode((variables, tpm))
            path = directory / f"{_BOOT}-{vm.permit_epoch}.state"
            digest = hashlib.sha256(content).digest()
            if (variables or tpm) and self._earlier.get(path) != digest:
                await self._write(pool, path, content)
            self._saved[path] = digest
        if vm.kept_snapshots:
            path = directory / f"{_SNAPSHOTS}-{vm.permit_epoch}.state"
            if self._earlier.get(path) != vm.kept_snapshots:
                metadata = await ports.backend.export_snapshots(vm.uuid)
                states = await in_thread(partial(_read_snapshot_states, vm, files))
                await self._write(pool, path, msgspec.msgpack.encode((metadata, states)))
            self._saved[path] = vm.kept_snapshots

    async def _write(self, pool: str, path: Path, content: bytes) -> None:
        def write() -> None:
            make_directory(path.parent)
            write_private(path, content)
            kind = path.name.partition("-")[0]
            for older in _copies(path.parent, kind):
                if _epoch(older) < _epoch(path):
                    older.unlink(missing_ok=True)

        await self._ports.pools.call(self._ports.state().pools[pool], str(path), write)


async def take_over(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Prepare this node for a failed-over VM whose disks are in a shared pool. Safe to repeat.

    :raises BlixardError: UNAVAILABLE while a disk cannot be reached.
    """
    await ports.pools.require_own(disks_of(ports.state(), vm))
    paths, files = ports.pools.paths, ports.files(vm.uuid)
    directory = paths.files(vm).disk.parent
    with file_errors("taking over the shared disks"):
        for path in paths.disks(vm).values():
            if not await in_thread(path.exists):
                raise BlixardError(Code.UNAVAILABLE, f"the disk {path} is missing from its pool")
        if boot := await in_thread(partial(_read_newest, directory, _BOOT)):
            variables, tpm = msgspec.msgpack.decode(boot, type=_Boot)
            state = BootState(variables=variables, tpm=tpm)
            await in_thread(partial(nvram_tpm.write, files, state, secure_boot=vm.spec.secure_boot))
        saved = await in_thread(partial(_read_newest, directory, _SNAPSHOTS))
        if saved and vm.kept_snapshots:
            await _import_snapshots(ports, vm, msgspec.msgpack.decode(saved, type=_Snapshots))


async def _import_snapshots(ports: ReconcilePorts, vm: VmRecord, saved: _Snapshots) -> None:
    (metadata, states), files = saved, ports.files(vm.uuid)
    await in_thread(partial(make_directory, files.directory))
    for snapshot in vm.kept_snapshots:
        if content := states.get(snapshot.name):
            await in_thread(partial(write_private, files.snapshot_state(snapshot.name), content))
    volumes = ports.state().volumes
    disks = tuple(
        ports.volumes.disk(volumes[disk.volume], read_only=disk.read_only) for disk in vm.spec.disks
    )
    async with desired_domain(ports, vm, disks, lambda image: _ignore_progress) as domain:
        await ports.backend.import_snapshots(domain, metadata)


async def _ignore_progress(transfer: object) -> None:
    """Drop the progress of an image transfer."""


def _read_snapshot_states(vm: VmRecord, files: VmFiles) -> dict[str, bytes]:
    paths = {snapshot.name: files.snapshot_state(snapshot.name) for snapshot in vm.kept_snapshots}
    return {name: content for name, path in paths.items() if (content := nvram_tpm.read(path))}


def _read_newest(directory: Path, kind: str) -> bytes:
    newest = max(_copies(directory, kind), key=_epoch, default=None)
    return b"" if newest is None else newest.read_bytes()


def _copies(directory: Path, kind: str) -> list[Path]:
    return [path for path in directory.glob(f"{kind}-*.state") if _epoch(path) >= 0]


def _epoch(path: Path) -> int:
    number = path.stem.partition("-")[2]
    return int(number) if number.isdecimal() else -1
