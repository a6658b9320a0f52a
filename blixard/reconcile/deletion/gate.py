"""The check that precedes every deletion or overwrite of guest data.

``tests/reconcile/deletion/test_no_bypass.py`` fails for code that deletes without this check.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from weakref import WeakValueDictionary

import structlog
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import Body
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.replicated.records import Outcome
from blixard.model.trash import RefusalReason, TrashEntry, TrashKind, TrashState, describe_refusal
from blixard.model.vm_recovery import KeepOldDisk, OldDiskRecord
from blixard.reconcile.deletion import evidence, keeping, rules
from blixard.reconcile.deletion.evidence import Findings
from blixard.reconcile.deletion.guest_data import GuestData, is_current
from blixard.reconcile.deletion.ports import GatePorts
from blixard.reconcile.deletion.rules import Cause, Verdict
from blixard.reconcile.deletion.trash import Trash
from blixard.reconcile.outcomes import raise_if_refused
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.vm import retention

_log = structlog.get_logger(__name__)


class DeletionRefusedError(BlixardError):
    """Data has to stay. The code is UNAVAILABLE, so that a control loop tries again."""

    def __init__(self, message: str) -> None:
        super().__init__(Code.UNAVAILABLE, message)


class DeletionGate:
    """The deletion gate of one node. Open its `trash` first."""

    def __init__(self, ports: GatePorts) -> None:
        self.ports = ports
        self.trash = Trash(ports)
        self.unrecorded_data_lock = asyncio.Lock()  # serializes adoptions and deletions of orphans
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._refused_requests: dict[str, tuple[GuestData, Cause, bool]] = {}

    async def admit(self, data: GuestData, cause: Cause, *, ends_guest: bool = False) -> Verdict:
        """Return once the caller may delete or overwrite whatever is at the data's paths.

        If the result is TRASH, the data has been moved away. Otherwise nothing is written, so a
        deletion also passes in a full pool.

        :param ends_guest: the caller destroys the VM's own domain, which thus is not a user.
        :raises DeletionRefusedError: if the data has to stay.
        :raises BlixardError: if the data cannot be examined or moved.
        """
        async with self.lock(data):
            vm = self.ports.state().vms.get(data.key)
            if data.kind is TrashKind.REPLICA and vm and vm.diverged_replica_on(self.ports.node):
                raise DeletionRefusedError(f"the replica of VM {vm.name} has yet to be set aside")
            result, findings = await self._decide(data, cause, ends_guest)
            earlier = self.trash.entry_in_place(data)
            if isinstance(result, RefusalReason):
                raise await self._refuse((data, cause, ends_guest), result, findings)
            if result is Verdict.WAIT:
                raise DeletionRefusedError("cleanups are paused after a state restore")
            if earlier and result is Verdict.KEEP:
                raise _error(earlier.view(self.ports.node))
            if result is Verdict.TRASH:
                entry = await self.trash.add(await self.trash.new_entry(data, findings))
                _log.warning("moved data to the trash", id=entry.id, kind=data.kind, key=data.key)
                self.ports.audit("AddToTrash", entry.view(self.ports.node))
            elif earlier and self._refused_requests.get(earlier.id) == (data, cause, ends_guest):
                del self._refused_requests[earlier.id]
                await self.trash.forget(earlier)
            return result

    async def keep(
        self,
        plan: OldDiskRecord,
        moves: Sequence[keeping.Move],
        propose: Callable[[Body], Awaitable[Outcome]],
        *,
        required_pool: str = "",
    ) -> None:
        """Turn disks that are about to be replaced into the planned old disk. Safe to repeat.

        The record precedes the renames, so that a crash leaves no disk that is in no list. Without
        any disk, nothing is recorded or renamed. A pool that does not respond keeps its disks at
        their paths, because a lost pool must not prevent a restore.

        :param required_pool: a pool that must respond, because the caller overwrites its disks.
        """
        storage = self.ports.storage()
        await self.ports.require_pool(required_pool)
        moves = [m for m in moves if not await storage.pools.blocker({m.pool} - {required_pool})]
        async with self.lock(GuestData(TrashKind.OLD_DISK, plan.id, ())):
            old_disk = await keeping.complete_plan(self.ports, plan, moves)
            if not old_disk.paths:
                return
            raise_if_refused(await propose(KeepOldDisk(old_disk=old_disk)))
            with suppress(BlixardError):  # A rename also works on a full disk.
                await storage.descriptions.before_change(DataRef(DataKind.OLD_DISK, plan.id))
            await keeping.rename_all(self.ports, moves)
        _log.info("kept replaced disks", vm=plan.name, id=plan.id, paths=old_disk.paths)

    def lock(self, data: GuestData) -> asyncio.Lock:
        """Return the lock under which the data's entries change."""
        return self._locks.setdefault(data.key, asyncio.Lock())

    async def still_refuses(self, entry_id: str) -> bool:
        """Decide again on the request behind a refused entry, which its caller may not repeat."""
        result, _ = await self._decide(*self._refused_requests[entry_id])
        return isinstance(result, RefusalReason) or result is Verdict.WAIT

    async def examine(self, data: GuestData, cause: Cause, *, ends_guest: bool = False) -> Findings:
        """Examine data, and add what the trash knows about the data."""
        findings = await evidence.examine(self.ports, data, cause, ends_guest=ends_guest)
        entry = self.trash.entry_in_place(data)
        is_needed_image = data.kind is TrashKind.IMAGE and await self._needs_image(data.key)
        found = findings.evidence._replace(
            is_restored=entry is not None and entry.state is TrashState.RESTORED,
            is_in_use=findings.evidence.is_in_use or is_needed_image,
        )
        return findings._replace(evidence=found)

    async def _decide(
        self, data: GuestData, cause: Cause, ends_guest: bool
    ) -> tuple[Verdict | RefusalReason, Findings]:
        findings = await self.examine(data, cause, ends_guest=ends_guest)
        return rules.decide(self.ports.state(), self.ports.node, cause, findings.evidence), findings

    async def _needs_image(self, sha256: str) -> bool:
        if self.ports.state().image_by_content(sha256) is not None:
            # The rules of the state keep enough replicas, and one for each VM that names the image.
            return await self._has_misrecorded_user(sha256)
        in_trash = any(sha256 in entry.images for entry in self.trash.entries.values())
        return in_trash or bool(await evidence.image_users(self.ports, sha256))

    async def _has_misrecorded_user(self, sha256: str) -> bool:
        """Return whether a VM's disk needs an image that the VM's record does not name."""
        users = await evidence.image_users(self.ports, sha256)
        vms = (retention.vm_of(self.ports.state(), uuid) for uuid in users)
        return any(vm and vm.image_sha256 != sha256 and not vm.restoring for vm in vms)

    async def _refuse(
        self, request: tuple[GuestData, Cause, bool], reason: RefusalReason, findings: Findings
    ) -> DeletionRefusedError:
        """List the refusal if it needs an operator's attention, and return the error."""
        data, cause, _ = request
        earlier, is_image = self.trash.entry_in_place(data), data.kind is TrashKind.IMAGE
        paths = DiskPaths(self.ports.state(), self.ports.node, self.ports.data)
        entry = await self.trash.new_entry(data, findings)
        entry = replace(
            entry,
            refusal=reason,
            since_ms=(earlier or entry).since_ms,
            is_recorded=is_image or cause is Cause.OVERWRITE or is_current(paths, data),
        )
        view = entry.view(self.ports.node)
        # An image normally outlives its record while an old disk or an orphan needs the image.
        is_normal = is_image and (
            self.ports.state().image_by_content(data.key) is not None
            or not await self._has_misrecorded_user(data.key)
        )
        if is_normal or cause is Cause.DISCARDED:
            return DeletionRefusedError(describe_refusal(view))
        if earlier is None:
            _log.warning("refused to delete data", id=entry.id, key=data.key, reason=reason)
        if earlier is None or earlier.state is TrashState.REFUSED:
            self._refused_requests[entry.id] = request
            self.trash.note(entry)
        return _error(view)


def _error(entry: TrashEntry) -> DeletionRefusedError:
    return DeletionRefusedError(f"{describe_refusal(entry)} (unused data {entry.id})")
