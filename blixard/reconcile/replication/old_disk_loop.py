"""Cleans up on a node whose VMs failed over to other nodes while it was unreachable.

The loop stops a guest that still runs under the old run permit and reports the split brain. The
loop then moves the VM's disks to a separate directory ("sets them aside") and reports them. These
old disks are removed when their deletion is recorded. A host that has been reinstalled reports
which of its old disks no longer exist.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.disks import old_disks
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import Layout, is_file
from blixard.hypervisor.host.nvram_tpm import write_or_remove
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.vm_recovery import OldDiskRecord, ReportOldDisk, ReportSplitBrain
from blixard.reconcile.deletion import guest_data, keeping
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.pools.foreign_snapshots import retire_copy
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.replica_gate import remove_replica
from blixard.reconcile.vm.old_disk_return import old_disk_layouts
from blixard.reconcile.vm.plan import is_off
from blixard.reconcile.vm.pool_files import images_to_keep
from blixard.state.replication.last_copies import is_needed
from blixard.state.replication.old_disk_contents import shared_pools

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
REPORT_SECONDS = 1.0
"""How long to wait for the report of a split brain before the guest is stopped anyway."""


class OldDiskLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: ReconcilePorts, layout: Layout, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._layout = layout
        self._on_failure = on_failure
        self._watch_task: asyncio.Task[None] | None = None
        self._disk_tasks: dict[str, asyncio.Task[None]] = {}
        self._found_running: set[str] = set()
        self._found_after_join: set[str] = set()

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._watch_task = spawn(self._watch_state(), name="old disks", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps. The daemon's next start continues."""
        tasks = [*filter(None, [self._watch_task]), *self._disk_tasks.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _watch_state(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().old_disks, state().members)):
            for key in sorted(state().old_disks):
                if key not in self._disk_tasks and self._pending_record(key) is not None:
                    work = self._reconcile(key)
                    self._disk_tasks[key] = spawn(work, name=key, on_failure=self._on_failure)

    def _pending_record(self, key: str) -> OldDiskRecord | None:
        """Return the old disk's record if this node must set it aside, find it or remove it."""
        state = self._ports.state()
        old_disk = state.old_disks.get(key)
        if old_disk is None or old_disk.node != self._ports.node or old_disk.has_no_files:
            return None
        member = state.members.get(old_disk.node)
        predates_join = member is not None and old_disk.at_ms < member.joined_at_ms
        is_restored = key in state.record_origins
        may_be_gone = (predates_join or is_restored) and key not in self._found_after_join
        return old_disk if old_disk.awaited or old_disk.deleting or may_be_gone else None

    async def _reconcile(self, key: str) -> None:
        failures = 0
        try:
            while (old_disk := self._pending_record(key)) is not None:
                try:
                    if old_disk.awaited:
                        await self._set_aside(old_disk)
                    elif old_disk.deleting:
                        await self._remove(old_disk)
                    else:
                        await self._forget_if_gone(old_disk)
                except BlixardError as error:
                    _log.warning(
                        "failed to process old disks, retrying", vm=old_disk.name, error=str(error)
                    )
                    await asyncio.sleep(RETRY_SECONDS[min(failures, len(RETRY_SECONDS) - 1)])
                    failures += 1
        finally:
            del self._disk_tasks[key]
            self._found_running.discard(key)

    async def _forget_if_gone(self, old_disk: OldDiskRecord) -> None:
        """Remove the record of an old disk of which no file has survived a reinstallation."""
        ports, files = self._ports, [Path(path) for path in old_disk.paths]
        if shared_pools(ports.state(), old_disk):  # These disks outlive a reinstallation.
            self._found_after_join.add(old_disk.id)
            return
        layouts = (self._layout, *await ports.pools.available_layouts())
        available = {
            path for layout in layouts for path in layout.old_disk_directories(old_disk.id)
        }
        if unknown := [file for file in files if file.parent not in available]:
            raise BlixardError(Code.UNAVAILABLE, f"the storage of {unknown[0]} is not available")
        with file_errors("looking for old disks"):
            exists = await in_thread(lambda: any(file.exists() for file in files))
        await ports.read_index()
        vm = ports.state().vms.get(old_disk.vm)
        if exists or (vm is not None and vm.returning_to == old_disk.id):  # a return moves files
            self._found_after_join.add(old_disk.id)
        elif self._pending_record(old_disk.id) == old_disk:
            _log.warning("an old disk no longer exists", vm=old_disk.name, id=old_disk.id)
            await ports.propose(ReportOldDisk(id=old_disk.id))

    async def _merge_changes(self, old_disk: OldDiskRecord) -> None:
        """Merge the overlays of an interrupted migration, so that each old disk is one file."""
        ports, uuid = self._ports, old_disk.vm
        if not await in_thread(ports.files(uuid).split_files):
            return
        # The migration prepared this node's disks to serve as the VM's replica, by hard-linking
        # them into the replica store. The merge would therefore change that replica too. If the
        # migration got as far as transferring the run permit, the state lists the replica, and its
        # links are replaced with copies. Otherwise the replica is not needed and is removed.
        if uuid in ports.state().replicas_by_node.get(ports.node, ()):
            await ports.replicas.unshare(uuid)
        else:
            await remove_replica(ports, uuid)
        try:
            await ports.backend.merge_changes(uuid, str(ports.files(uuid).directory))
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                raise
            _log.warning("keeping the overlays of old disks", vm=old_disk.name, error=str(error))

    async def _set_aside(self, old_disk: OldDiskRecord) -> None:
        """Stop the guest and set its disks aside.

        The node first catches up with the log, because the VM may have returned to this node
        meanwhile.
        """
        ports = self._ports
        await ports.read_index()
        if not self._is_awaited(old_disk):
            return
        # Do not wait for the VM's lock before stopping the guest, because a migration may hold the
        # lock for a long time.
        await self._destroy_guest(old_disk)
        # Report any split brain now, because the next steps need the pools, which may be
        # unavailable for a long time.
        with suppress(BlixardError):
            await self._report_split_brain(old_disk.id)
        async with ports.vm_locks.lock(old_disk.vm):
            await self._destroy_guest(old_disk)
            if ports.live_copies is not None:
                await ports.live_copies.wait_if_ended(old_disk.vm)
            # Shared pools are left out, because the VM's new node uses the disks there.
            # Every local pool must respond, because the record does not name the disks' pools.
            await self._require_recorded_pools(old_disk)
            layouts = (self._layout, *await ports.pools.require_local_layouts())
            with suppress(BlixardError):  # A full disk must not keep the VM's paths occupied.
                await ports.descriptions.before_change(DataRef(DataKind.OLD_DISK, old_disk.id))
                if (vm := ports.state().vms.get(old_disk.vm)) and vm.node == ports.node:
                    await ports.descriptions.before_change(DataRef(DataKind.VM, vm.uuid))
            await self._merge_changes(old_disk)
            await self._save_tpm_state(old_disk.vm)
            shared = await self._set_shared_disks_aside(old_disk)
            kept = await in_thread(
                partial(
                    old_disks.set_aside, layouts, old_disk.id, old_disk.vm, old_disk.volumes, shared
                )
            )
            rest = guest_data.vm_files(ports.pools.paths, old_disk.vm)
            await ports.gate.admit(rest, Cause.ORDERED, ends_guest=True)
            await ports.backend.undefine(old_disk.vm, str(ports.files(old_disk.vm).directory))
            # The directory of a lost root disk in a shared pool would stay without a record.
            for layout in () if kept.paths else await old_disk_layouts(ports, old_disk):
                await in_thread(partial(old_disks.remove, layout, old_disk.id))
        await self._report_split_brain(old_disk.id)
        _log.info("set old disks aside", vm=old_disk.name, id=old_disk.id, paths=kept.paths)
        await ports.propose(
            ReportOldDisk(id=old_disk.id, paths=kept.paths, size_bytes=kept.size_bytes)
        )

    async def _set_shared_disks_aside(self, old_disk: OldDiskRecord) -> old_disks.OldDisks:
        """Rename the shared disks that a return replaces, unless the VM has left with them."""
        ports = self._ports
        if not (pools := shared_pools(ports.state(), old_disk)):
            return old_disks.OldDisks((), 0)
        assert old_disk.origin, "only the origin names a shared pool"
        names = {name for name in pools if not name or name in old_disk.volumes.values()}
        part = replace(old_disk.origin, pools={name: pools[name] for name in sorted(names)})
        moves = keeping.former_disks(ports.pools.paths, replace(old_disk, origin=part), old_disk.vm)
        moves = [move for move in moves if move.pool]
        await ports.read_index()
        if (vm := ports.state().vms.get(old_disk.vm)) and vm.node == ports.node and vm.returning_to:
            await keeping.rename_all(ports.gate.ports, moves)
        renamed = [move._replace(source=move.target) for move in moves]
        kept = await keeping.complete_plan(ports.gate.ports, old_disk, renamed)
        return old_disks.OldDisks(kept.paths, kept.size_bytes)

    async def _require_recorded_pools(self, old_disk: OldDiskRecord) -> None:
        """Wait for the disks' pools, which a host that has joined again has yet to attach to."""
        ports, known = self._ports, self._ports.state().pools
        names = old_disk.origin.pools.values() if old_disk.origin else ()
        own = [name for name in names if name in known and known[name].spec.includes(ports.node)]
        if reason := await ports.pools.blocker(own):
            raise BlixardError(Code.UNAVAILABLE, reason)

    async def _save_tpm_state(self, uuid: str) -> None:
        """Keep the TPM state with the disks, whose encryption keys may be sealed in the TPM."""
        files = self._ports.files(uuid)
        # After a crash, the directory may have been set aside already.
        is_due = await in_thread(lambda: files.directory.exists() and not files.tpm_state.exists())
        if is_due and (tpm := await self._ports.backend.read_tpm_state(uuid)):
            await in_thread(partial(write_or_remove, files.tpm_state, tpm))

    def _is_awaited(self, old_disk: OldDiskRecord) -> bool:
        current = self._pending_record(old_disk.id)
        return current is not None and current.awaited

    async def _destroy_guest(self, old_disk: OldDiskRecord) -> None:
        self._ports.permits.revoke(old_disk.vm)
        was_running = await self._ports.fencing.end_lost_guest(old_disk.vm)
        if was_running is not None:  # The self-fencing service has killed the guest.
            if was_running:
                _log.error("split brain: the guard killed a running guest", vm=old_disk.name)
                self._found_running.add(old_disk.id)
            return
        observed = await self._ports.backend.observe(old_disk.vm)
        if observed is not None and not is_off(observed):
            _log.error(
                "split brain: a VM that failed over to another node was still running here, "
                "powering it off",
                vm=old_disk.name,
            )
            # A paused guest has written nothing since the failover.
            if observed.state is DomainState.RUNNING:
                self._found_running.add(old_disk.id)
                # Report before stopping the guest. If blixardd crashed after the stop, no evidence
                # of the split brain would remain. If the report fails here, it is repeated once the
                # guest is off.
                with suppress(TimeoutError, BlixardError):
                    async with asyncio.timeout(REPORT_SECONDS):
                        await self._report_split_brain(old_disk.id)
            await self._ports.backend.destroy(old_disk.vm)

    async def _report_split_brain(self, key: str) -> None:
        """Report a guest that was found running, unless the split brain is already recorded."""
        state = self._ports.state()
        old = state.old_disks.get(key)
        unreported = old is not None and old.split_brain_at_ms is UNSET
        if key in self._found_running and unreported:
            await self._ports.propose(ReportSplitBrain(id=key))

    async def _remove(self, old_disk: OldDiskRecord) -> None:
        # The old disk may have become the VM's best copy since its deletion was requested, and a
        # return to the disk cancels the deletion.
        await self._ports.read_index()
        async for _ in self._ports.watch():
            if self._pending_record(old_disk.id) != old_disk:
                return
            if old_disk.data_lost or not is_needed(self._ports.state(), old_disk):
                break
        pools = self._ports.pools
        required = await old_disk_layouts(self._ports, old_disk)
        # Also clean the other available pools, because an interrupted disk move can leave a
        # directory there that contains no disk.
        layouts = (*required, *await pools.available_layouts(with_shared=True))
        data = guest_data.old_disk(pools.paths, old_disk, layouts)
        await self._ports.gate.admit(data, Cause.ORDERED)
        for layout in layouts:
            await in_thread(partial(old_disks.remove, layout, old_disk.id))
        for image in (part for part in data.parts if not is_file(part.path)):
            await retire_copy(self._ports.backend, pools.paths, image.pool, image.path)
            needed = images_to_keep(self._ports.state(), image.pool)
            await self._ports.backend.storage(image.path).remove_unused_bases(image.path, needed)
        await self._ports.propose(ReportOldDisk(id=old_disk.id))
