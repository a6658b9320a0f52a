"""Copies a VM's host-local files to the pool of its root disk, and loads those copies.

Another host needs the copies for a failover from a shared pool. The same host needs the copies
after the loss of its data directory.

libvirt keeps the UEFI variables, the TPM state and the metadata of snapshots on the VM's host. The
VM's node saves these files with the root disk after each change. Each copy is named by the epoch of
the run permit, so after a failover the VM's previous node cannot overwrite the new node's copies.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

import hashlib
import time
from functools import partial
from typing import NamedTuple

import msgspec
import structlog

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
from blixard.reconcile.vm.pool_files import disk_exists
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.catch_up_status import needs_scan
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import disks_of, root_disk
from blixard.state.vm.firmware_state import (
    missing_parts,
)
from blixard.state.vm.lost_disks import lost_disks

_log = structlog.get_logger(__name__)

NEGATIVE_CACHE_MS = 90_000
"""How long an NFS client may deny that another host's new file exists: 60 s, and a margin."""
_BOOT, _SNAPSHOTS = "boot", "snapshots"
_Boot = tuple[bytes, bytes]
"""The UEFI variables and the TPM state."""
_Snapshots = tuple[bytes, dict[str, bytes]]
"""The backend's metadata, and the `VmFiles.snapshot_state` of each snapshot that has one."""


class _Copy(NamedTuple):
    """Identifies one copy. `disk` is the path of the root disk."""

    disk: str
    kind: str
    epoch: int


class FailoverFiles:
    """Writes the copies, and remembers which of them are current."""

    def __init__(self, ports: ReconcilePorts) -> None:
        self._ports = ports
        self._saved: dict[_Copy, object] = {}
        self._earlier: dict[_Copy, object] = {}

    async def save_all(self, pool: str) -> list[str]:
        """Update the copies of this node's VMs in a pool, and return the errors."""
        state, node = self._ports.state(), self._ports.node
        if pool not in state.pools or needs_scan(state, node) or needs_scan(state, node, pool):
            return []  # A restored record may predate the VM's move to another node or pool.
        self._earlier, self._saved, errors = self._saved, {}, []
        for vm in state.vms_on(node):
            is_idle = not (vm.deleting or vm_activities.has_effect(vm, Effect.RELOCATES))
            has_disk = vm.report.state is not VmState.CREATING and "" not in lost_disks(vm)
            if vm.location.pool == pool and is_idle and has_disk:
                try:
                    await self.save(vm, pool, is_periodic=True)
                except BlixardError as error:
                    errors.append(f"VM {vm.name}: {error.message}")
        return errors

    async def save(self, vm: VmRecord, pool: str, *, is_periodic: bool = False) -> None:
        """Update a VM's copies in a pool. A local pool must have the VM's root disk."""
        ports = self._ports
        if not (_has_boot_state(vm) or vm.kept_snapshots) or pool not in ports.state().pools:
            return
        files = ports.files(vm.uuid)
        disk = str(ports.pools.paths.disk(root_disk(vm), pool))
        # A restore or a disk move can replace the directory that holds the copies.
        generation = vm.config_revision, vm.location.turn
        # The periodic save skips a paused guest. Such a guest changes nothing, and after a live
        # migration its files are outdated until the guest resumes.
        is_paused = is_periodic and vm.report.state is VmState.PAUSED
        if _has_boot_state(vm) and not is_paused:
            variables_file = files.uefi_variables(secure_boot=vm.spec.secure_boot)
            variables = await in_thread(partial(nvram_tpm.read, variables_file))
            tpm = await in_thread(partial(nvram_tpm.read, files.tpm_state))
            if vm.spec.tpm and not tpm:
                tpm = await ports.backend.read_tpm_state(vm.uuid)
            content = msgspec.msgpack.encode((variables, tpm))
            copy = _Copy(disk, _BOOT, vm.permit_epoch)
            digest = hashlib.sha256(content).digest(), generation
            if not missing_parts(vm, BootState(variables, tpm)):  # Otherwise keep the good copy.
                if (variables or tpm) and self._earlier.get(copy) != digest:
                    await self._write(pool, copy, content)
                self._saved[copy] = digest
        if vm.kept_snapshots:
            copy = _Copy(disk, _SNAPSHOTS, vm.permit_epoch)
            if self._earlier.get(copy) != (vm.kept_snapshots, generation):
                metadata = await ports.backend.export_snapshots(vm.uuid)
                states = await in_thread(partial(_read_snapshot_states, vm, files))
                await self._write(pool, copy, msgspec.msgpack.encode((metadata, states)))
            self._saved[copy] = vm.kept_snapshots, generation

    async def try_save(self, vm: VmRecord) -> None:
        """Update a VM's copies, for a caller that must also succeed in a full pool."""
        try:
            await self.save(vm, vm.location.pool)
        except BlixardError as error:
            _log.warning("failed to save a VM's files in its pool", vm=vm.name, error=error.message)

    async def _write(self, pool: str, copy: _Copy, content: bytes) -> None:
        ports = self._ports
        run = partial(ports.pools.call, ports.state().pools[pool], str(copy))
        await ports.backend.storage(copy.disk).save_state(*copy, content, run)


async def take_over(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Prepare this node for a failed-over VM whose disks are in a shared pool. Safe to repeat.

    :raises BlixardError: UNAVAILABLE while a disk cannot be reached.
    """
    await ports.pools.require_own(disks_of(ports.state(), vm))
    state = ports.state()
    missing = [disk for disk in disks_of(state, vm) if not await disk_exists(ports, disk)]
    is_recent = vm.recovery and time.time() * 1000 < vm.recovery.at_ms + NEGATIVE_CACHE_MS
    for disk in missing:
        if is_recent and capabilities_of(state, disk.location.pool).files:
            path = ports.pools.paths.disk(disk)
            raise BlixardError(Code.UNAVAILABLE, f"the disk {path} is missing from its pool")
    # The failover ends also with a missing disk, so that the loss is recorded and can be remedied.
    if root_disk(vm) not in missing:
        await _load_copies(ports, vm)


async def restore_host_files(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Fetch the copies from the pool if this host has no files of the VM, as after a reinstall."""
    files = ports.files(vm.uuid)
    # A VM that has been defined or started here has one of these files. The directory alone could
    # be the result of an interrupted fetch.
    if not await in_thread(lambda: files.base_note.exists() or files.console_log.exists()):
        await _load_copies(ports, vm)


async def load_boot_state(ports: ReconcilePorts, vm: VmRecord) -> BootState:
    """Return the UEFI variables and the TPM state in the VM's pool; empty without a copy."""
    disk = str(ports.pools.paths.files(vm).disk)
    with file_errors("reading the firmware state in the pool"):
        saved = await ports.backend.storage(disk).load_state(disk, _BOOT)
    return BootState(*msgspec.msgpack.decode(saved, type=_Boot)) if saved else BootState()


async def _load_copies(ports: ReconcilePorts, vm: VmRecord) -> None:
    disk, files = str(ports.pools.paths.files(vm).disk), ports.files(vm.uuid)
    load = partial(ports.backend.storage(disk).load_state, disk)
    with file_errors("taking over the disks in the pool"):
        if _has_boot_state(vm):
            state = await load_boot_state(ports, vm)
            await in_thread(partial(nvram_tpm.write, files, state, secure_boot=vm.spec.secure_boot))
        if vm.kept_snapshots and (saved := await load(_SNAPSHOTS)):
            await _import_snapshots(ports, vm, msgspec.msgpack.decode(saved, type=_Snapshots))


def _has_boot_state(vm: VmRecord) -> bool:
    return vm.spec.firmware is Firmware.UEFI or vm.spec.tpm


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
