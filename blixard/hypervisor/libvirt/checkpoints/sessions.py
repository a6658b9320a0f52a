"""Implements checkpoint read sessions for libvirt. See
docs/development/decisions/062-checkpoints.md.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.checkpoints import Reading
from blixard.hypervisor.contract.freeze_backoff import FreezeBackoff
from blixard.hypervisor.disks import bitmap_files
from blixard.hypervisor.disks.bitmap_files import Which
from blixard.hypervisor.disks.check import QUICK_CHECK_BYTES, damaged, find_damage
from blixard.hypervisor.disks.checkpoint_names import Taken, chain_of, new_checkpoint
from blixard.hypervisor.disks.copy import IS_SAVED, not_to_copy
from blixard.hypervisor.disks.reader_lock import Turn
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints import backup_job, bitmaps, nbd, pull_job, qemu_nbd
from blixard.hypervisor.libvirt.checkpoints.bitmaps import SeenDisk, Survey
from blixard.hypervisor.libvirt.checkpoints.disk_readers import Naming, NbdReader, unchanged
from blixard.hypervisor.libvirt.checkpoints.jobs import Jobs
from blixard.hypervisor.libvirt.checkpoints.nbd import Nbd
from blixard.hypervisor.libvirt.checkpoints.scratch import make_scratch_files, until_full
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.model.boot_state import BootState
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)


class Readings:
    """Takes checkpoints, and keeps their bitmaps valid across other operations on a domain.

    :param tpm_file: returns the path of a domain's TPM state, given its uuid.
    """

    def __init__(
        self,
        jobs: Jobs,
        guests: Apart,
        serial: SerialWork,
        owner: str,
        tpm_file: Callable[[str], Path],
    ) -> None:
        self._jobs = jobs
        self._guests = guests
        self._serial = serial
        self._owner = owner
        self._tpm_file = tpm_file
        self._read: dict[str, Survey] = {}
        self._freezes = FreezeBackoff()

    @asynccontextmanager
    async def checkpoint(
        self, uuid: str, chain: str, since: str, quiesce: bool
    ) -> AsyncIterator[Reading]:
        """Implement Checkpoints.checkpoint."""
        since = since if chain_of(since) == chain else ""
        async with self._jobs.turns.take(uuid) as turn:
            taken, readers = await self._serial.run(
                uuid, self._take(uuid, chain, since, quiesce, turn)
            )
            try:
                for reader in readers:
                    await reader.find_extents()
            except BlixardError:
                turn.check()
                raise
            yield taken

    async def chains(self, uuid: str) -> frozenset[str]:
        """Implement Checkpoints.chains."""
        query = partial(bitmaps.survey, uuid=uuid, owner=self._owner)
        found = await self._serial.run(
            uuid, self._guests.call(f"inspect the disks of domain {uuid}", query), cut=True
        )
        return frozenset(chain_of(name) for disk in found.disks for name in disk.bitmaps) - {""}

    async def end_chain(self, uuid: str, chain: str) -> None:
        """Implement Checkpoints.end_chain."""

        async def end() -> None:
            await self._jobs.settle(uuid)
            await self._drop(uuid, lambda name, _: chain_of(name) == chain)

        if chain in await self.chains(uuid):
            async with self._jobs.turns.take(uuid):
                await self._serial.run(uuid, end())

    async def check_disk(self, uuid: str, path: Path, base_path: str) -> str:
        """Implement Checkpoints.check_disk for a disk of this domain."""

        async def check() -> str:
            query = partial(backup_job.is_on, uuid=uuid, owner=self._owner)
            in_use = await self._guests.call(f"inspect domain {uuid}", query)
            return await find_damage(path, base_path=base_path, in_use=in_use)

        return await self._serial.run(uuid, check(), cut=True)

    async def before_change(self, uuid: str, why: str) -> None:
        """End readers and drop inconsistent bitmaps before disks are migrated or grown.

        The caller holds the domain's serial lock, as for the next three methods.
        """
        await self._jobs.make_way(uuid, why)
        await self._drop(uuid, bitmap_files.broken)

    async def before_revert(self, uuid: str, snapshot: str) -> None:
        """Drop all checkpoint bitmaps, because they do not record a revert's changes.

        The root disk's bitmaps are dropped first. Without them, the volumes' bitmaps are ignored.
        """
        query = partial(bitmaps.written_in, uuid=uuid, owner=self._owner, snapshot=snapshot)
        written = await self._guests.call(f"inspect snapshot {snapshot!r} of domain {uuid}", query)
        if written is None:
            return
        await self._jobs.make_way(uuid, "the domain is being reverted to a snapshot")
        found = await self._drop(uuid, bitmap_files.ours)
        for path in set(written) - {disk.path for disk in found.disks}:
            await bitmap_files.drop(Path(path), bitmap_files.ours)

    async def free_files(self, uuid: str, why: str) -> None:
        """End the read session of a stopped domain, because qemu-nbd blocks other writers."""
        if (found := self._read.get(uuid)) is not None and found.boot is None:
            await self._jobs.turns.end(uuid, why)

    async def before_plugs(self, domain: Domain, *, on: bool) -> None:
        """End the session if the volumes of a running (`on`) or stopped domain are changing."""
        found = self._read.get(domain.uuid)
        if found is None or on != (found.boot is not None):
            return
        if {disk.path for disk in found.disks[1:]} != {disk.path for disk in domain.disks}:
            await self._jobs.make_way(domain.uuid, "a volume is being attached or detached")

    async def before_writing(self, path: str) -> None:
        """End any session of a stopped domain that reads this file, before the file changes."""
        for uuid, found in tuple(self._read.items()):
            if found.boot is None and any(disk.path == path for disk in found.disks):
                await self._jobs.turns.end(uuid, "one of the disks is being modified")

    async def _drop(
        self, uuid: str, which: Which, check: Callable[[Survey], Awaitable[None]] | None = None
    ) -> Survey:
        drop = partial(bitmaps.drop_live, uuid=uuid, owner=self._owner, which=which)
        found = await self._guests.call(f"drop bitmaps of domain {uuid}", drop)
        if found.boot is None and check is not None:
            await check(found)
        for disk in found.disks if found.boot is None else ():
            if any(which(*bitmap) for bitmap in disk.bitmaps.items()):
                await bitmap_files.drop(Path(disk.path), which)
        return found

    async def _take(
        self, uuid: str, chain: str, since: str, quiesce: bool, turn: Turn
    ) -> tuple[Reading, list[NbdReader]]:
        name = new_checkpoint(chain)

        def outdated(bitmap: str, whole: bool) -> bool:
            return chain_of(bitmap) == chain and bitmap not in {since, name}

        turn.undo.callback(self._read.pop, uuid, None)  # runs last, once the files are released
        try:
            await self._jobs.prepare(uuid, turn)
            found = await self._drop(uuid, bitmap_files.broken, partial(_check_at_rest, since))
            if found.saved:
                raise not_to_copy(uuid, IS_SAVED)
            namings = await asyncio.to_thread(_namings, found, since, name)
            if found.boot is None:
                for disk in found.written:
                    await bitmap_files.drop(Path(disk.path), outdated)
                began = backup_job.Began(quiesced=True, thawed=True)
                readers = await _at_rest(found, name, since, namings, turn)
            else:
                began, readers = await self._running(
                    uuid, found, name, since, namings, turn, quiesce=quiesce
                )
                await self._drop(uuid, outdated)  # only now, so that a failure preserves the chain
            state = await asyncio.to_thread(self._boot_state, uuid, found)
        except BaseException:
            await turn.end(
                "the checkpoint export failed to start"
            )  # clean up before releasing the domain's lock
            raise
        self._read[uuid] = found
        self._jobs.turns.begin(uuid, turn)
        scratch = None
        if found.boot is not None:
            place = pull_job.Place(uuid, found.boot, found.name, self._jobs.directory)
            scratch = place.here(place.directory)
        watch = spawn(_watch(turn, readers[0].link, scratch), name="reading", on_failure=_defect)
        turn.undo.callback(watch.cancel)
        taken = Taken(
            checkpoint=name,
            quiesced=began.quiesced,
            freeze_problem=began.problem,
            root=readers[0],
            volumes={
                disk.path: reader for disk, reader in zip(found.disks[1:], readers[1:], strict=True)
            },
            boot_state=state,
            wanted=turn.wanted,
        )
        return taken, readers

    async def _running(
        self,
        uuid: str,
        found: Survey,
        name: str,
        since: str,
        namings: Mapping[str, Naming],
        turn: Turn,
        *,
        quiesce: bool,
    ) -> tuple[backup_job.Began, list[NbdReader]]:
        assert found.boot is not None
        place = pull_job.Place(uuid, found.boot, found.name, self._jobs.directory)
        await make_scratch_files(found, place)
        chain = chain_of(name)
        paused = self._freezes.why_paused(uuid, chain, time.monotonic()) if quiesce else ""
        begin = partial(
            backup_job.checkpoint,
            owner=self._owner,
            found=found,
            place=place,
            name=name,
            since=since,
            incremental={disk for disk, naming in namings.items() if naming is Naming.CHANGED},
            quiesce=quiesce and not paused,
        )
        began = await self._guests.call(
            f"take a checkpoint of domain {uuid}", begin, timeout_seconds=backup_job.TIMEOUT_SECONDS
        )
        if paused:
            began = began._replace(problem=began.problem or paused)
        elif quiesce and (began.quiesced or began.problem):
            problem = self._freezes.record(uuid, chain, began.problem, time.monotonic())
            began = began._replace(problem=problem)
        if not began.thawed:
            self._jobs.settle_soon()

        async def link(disk: SeenDisk, export: str, context: str) -> Nbd:
            try:
                connection = Nbd(
                    await asyncio.to_thread(nbd.dial, place.here(place.socket)), disk.path
                )
            except OSError as error:
                raise bitmaps.went_off(uuid) from error
            turn.undo.push_async_callback(connection.close)
            await connection.open(export, context)
            return connection

        readers = []
        for disk in found.disks:
            naming, marks = namings[disk.name], None
            if naming is Naming.CHANGED:
                marks = await link(disk, disk.name, nbd.dirty_in(pull_job.CHANGES))
            elif naming is Naming.OWN:
                marks = await link(disk, pull_job.OVERLAY, nbd.DEPTH)
            data = await link(disk, disk.name, nbd.ALLOCATION)
            readers.append(NbdReader(data, marks, naming, turn))
        return began, readers

    def _boot_state(self, uuid: str, found: Survey) -> BootState:
        variables = nvram_tpm.read(Path(found.variables) if found.variables else None)
        return BootState(variables=variables, tpm=nvram_tpm.read(self._tpm_file(uuid)))


async def _check_at_rest(since: str, found: Survey) -> None:
    """Check the disks before any bitmap write, which can extend and so mask a truncated file."""
    for disk in found.disks:
        path = Path(disk.path)
        # An intact bitmap shows that QEMU closed the file cleanly, and only changes are read.
        if disk.bitmaps.get(since) and await asyncio.to_thread(_is_long, path):
            continue
        if problem := await find_damage(path):
            raise damaged(path, problem)


def _is_long(path: Path) -> bool:
    try:
        return path.stat().st_size > QUICK_CHECK_BYTES
    except OSError:
        return False


def _namings(found: Survey, since: str, checkpoint: str) -> dict[str, Naming]:
    """Choose which blocks to report for each disk, by target name. Blocks."""
    root, *volumes = found.disks
    incremental = root.bitmaps.get(since, False)
    read_only = [disk.path for disk in volumes if disk.read_only]
    same = unchanged(found.directory, read_only, since, checkpoint)
    namings = {root.name: Naming.CHANGED if incremental else Naming.OWN}
    for disk in volumes:
        if incremental and disk.bitmaps.get(since, False):
            namings[disk.name] = Naming.CHANGED
        else:
            namings[disk.name] = Naming.NONE if incremental and disk.path in same else Naming.DATA
    return namings


async def _at_rest(
    found: Survey, name: str, since: str, namings: Mapping[str, Naming], turn: Turn
) -> list[NbdReader]:
    servers = AsyncExitStack()
    turn.undo.push_async_callback(_stop, servers)
    readers = []
    for disk in found.disks:
        path, naming = Path(disk.path), namings[disk.name]
        if not disk.read_only:
            await bitmap_files.add(path, name)
        contexts, options = [nbd.ALLOCATION], ["--read-only"]
        if naming is Naming.CHANGED:
            contexts.append(nbd.dirty_in(since))
            options.append(f"--bitmap={since}")
        elif naming is Naming.OWN:
            contexts.append(nbd.DEPTH)
            options.append("--allocation-depth")
        data, *marks = await servers.enter_async_context(qemu_nbd.served(path, contexts, *options))
        readers.append(NbdReader(data, marks[0] if marks else None, naming, turn))
    return readers


async def _stop(servers: AsyncExitStack) -> None:
    try:
        await servers.aclose()
    except BlixardError as error:
        _log.warning(
            "failed to close a checkpoint export: %s", error
        )  # the data already read is still valid


async def _watch(turn: Turn, link: Nbd, scratch: Path | None) -> None:
    """End a session when QEMU exits or the scratch files are about to fill their file system."""
    if scratch is None:
        await link.lost.wait()
    elif await until_full(scratch, link.lost):
        await turn.end(f"{scratch} is running out of space")
    await turn.end("QEMU stopped exporting the disks")


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while monitoring a checkpoint export", exc_info=error)
