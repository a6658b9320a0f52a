"""Manages the staging directories of restores.

The files stay in a staging directory until the command that records the restore is committed. An
interrupted restore that has a journal keeps its files, and the same restore continues with them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.backups.transfer import Checkpoint
from blixard.hypervisor.disks.staging import STALE_SECONDS, Staging, find_stale
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code
from blixard.services.base.node_context import NodeContext
from blixard.services.staging.abandoned import trash_abandoned_restores
from blixard.services.staging.restore_journal import (
    Journal,
    find_journals,
    read_journal,
    remove_journal,
    write_journal,
)
from blixard.services.staging.staged_images import discard_images, finish_images
from blixard.services.staging.stale_restores import admit_stale_restore
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.pools.disks import problem_on

T = TypeVar("T")

_log = structlog.get_logger(__name__)

_DEFINITE_FAILURE_CODES = set(Code) - {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.INTERNAL}
"""The errors which guarantee that a proposed command has not been and will not be applied."""
_INTERRUPTION_CODES = {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CONFLICT}
_CLEANUP_RETRY_SECONDS = 35.0
"""Ceph refuses to remove an image for 30 s after the process that wrote to it was killed."""
_restores_in_progress: set[str] = set()


class StagedRestore:
    """The `Staging` directory of a restore in progress.

    A restore that continues an earlier attempt has that attempt's `staging.id` and volume UUIDs.
    """

    def __init__(self, node_ctx: NodeContext, staging: Staging, journal: Journal) -> None:
        self._node_ctx, self.staging, self.journal = node_ctx, staging, journal
        self.image_file = staging.files.directory / "image"
        self.may_be_committed = False

    async def checkpoint_of(self, path: Path, pool: str) -> Checkpoint | None:
        """Return what an earlier attempt has written to a file."""
        checkpoint = self.journal.checkpoints.get(str(path))
        if checkpoint and not await self._node_ctx.hypervisor().storage(str(path)).exists(
            str(path)
        ):
            await self.save(path, pool, Checkpoint())
            return None
        return checkpoint if checkpoint and checkpoint.data_bytes else None

    async def save(self, path: Path, pool: str, checkpoint: Checkpoint) -> None:
        """Record the part of a file that is on stable storage."""
        old, used = self.journal.checkpoints, Counter(self.journal.bytes_by_pool)
        used[pool] += checkpoint.used_bytes - old.get(str(path), Checkpoint()).used_bytes
        self.journal = replace(
            self.journal, checkpoints=old | {str(path): checkpoint}, bytes_by_pool=dict(used)
        )
        await run_file_io(partial(write_journal, self.staging, self.journal))

    async def commit(self, propose: Callable[[], Awaitable[T]]) -> T:
        """Finish the staged files, and propose the command that records the restore.

        :raises BlixardError: if either step fails.
        """
        self.journal = replace(self.journal, checkpoints={})
        await run_file_io(partial(remove_journal, self.staging))
        await run_file_io(partial(self.image_file.unlink, missing_ok=True))
        await finish_images(self._node_ctx, self.staging)
        await run_file_io(self.staging.finish)
        self.may_be_committed = True
        try:
            return await propose()
        except BlixardError as error:
            self.may_be_committed = error.code not in _DEFINITE_FAILURE_CODES
            raise

    async def keep_only_volumes(self) -> None:
        """Remove the staging directory but keep the volumes, for a restore that creates no VM."""
        recorded = {volume.uuid for volume in self._node_ctx.state_machine.state.volumes.values()}
        await run_file_io(partial(self.staging.discard, recorded))


@asynccontextmanager
async def stage_restore(
    node_ctx: NodeContext, staging_id: str, journal: Journal, is_cancelled: Callable[[], bool]
) -> AsyncIterator[StagedRestore]:
    """Provide the staging directory of an interrupted restore with the same key, or a new one.

    The directory is removed on exit, unless the restore's command may have been committed or a
    retry can continue.

    :param is_cancelled: returns whether an operator has cancelled the restore.
    """
    earlier = (
        staging for staging, found in await find_interrupted(node_ctx) if found.key == journal.key
    )
    staging = next(earlier, Staging(node_ctx.files.vms, staging_id))
    stage, is_kept = StagedRestore(node_ctx, staging, journal), False
    with _claim(staging):
        try:
            if found := await run_file_io(partial(read_journal, staging)):
                _log.info("continuing an interrupted restore", id=staging.id)
                stage.journal = found
            await run_file_io(staging.create)
            yield stage
        except BaseException as error:
            has_progress = bool(stage.journal.checkpoints) or staging.id != staging_id
            is_kept = has_progress and _is_interruption(error) and not is_cancelled()
            if is_kept and stage.journal.checkpoints and isinstance(error, BlixardError):
                error.message += (
                    f". The data restored so far is kept for a day: repeat the restore on node "
                    f"{node_ctx.node} to continue"
                )
            raise
        finally:
            if not (stage.may_be_committed or is_kept):
                await _discard(node_ctx, staging)


async def find_interrupted(node_ctx: NodeContext) -> list[tuple[Staging, Journal]]:
    """Return the interrupted restores that a retry can continue."""
    busy = set(_restores_in_progress)  # Such a restore may finish during the search.
    found = await run_file_io(partial(find_journals, node_ctx.files.vms))
    return [each for each in found if each[0].id not in busy | _restores_in_progress]


async def discard_interrupted(node_ctx: NodeContext, staging: Staging) -> None:
    """Free the space of an interrupted restore, unless a retry has continued it."""
    if staging.id not in _restores_in_progress:
        with _claim(staging):
            if await run_file_io(partial(read_journal, staging)):
                await _discard(node_ctx, staging)


@contextmanager
def _claim(staging: Staging) -> Iterator[None]:
    _restores_in_progress.add(staging.id)
    try:
        yield
    finally:
        _restores_in_progress.discard(staging.id)


def _is_interruption(error: BaseException) -> bool:
    """Return whether a restore has ended for a reason other than its data or its target."""
    if isinstance(error, BlixardError):
        return error.field == "store" or error.code in _INTERRUPTION_CODES
    return isinstance(error, asyncio.CancelledError)


async def _discard(node_ctx: NodeContext, staging: Staging) -> None:
    try:
        await run_file_io(partial(remove_journal, staging))
        await discard_images(node_ctx, staging)
    except BlixardError as error:
        # `remove_leftovers` tries again. This error must not hide why the restore has ended.
        _log.warning("failed to remove the images of a restore", error=str(error))
    else:
        await run_file_io(staging.discard)


async def remove_leftovers(node_ctx: NodeContext) -> None:
    """Remove the files of restores that were never committed, and that no retry can continue."""
    busy = set(_restores_in_progress)  # Such a restore may finish during the search.
    stale = await run_file_io(
        lambda: [each for each in find_stale(node_ctx.files.vms) if read_journal(each) is None]
    )
    stale = [staging for staging in stale if staging.id not in busy | _restores_in_progress]
    if not stale:
        return
    await node_ctx.consensus.read_index()
    state = node_ctx.state_machine.state
    referenced_ids = vm_activities.reserved(state.vms.values(), Resource.STAGING)
    volumes = {volume.uuid for volume in state.volumes.values()}
    unavailable = [
        node_ctx.disk_paths.layout(name)
        for name, pool in state.pools.items()
        if pool.spec.includes(node_ctx.node) and problem_on(pool, node_ctx.node)
        if pool.spec.capabilities.files
    ]
    for staging in stale:
        awaits_pool = await run_file_io(partial(any, map(staging.uses, unavailable)))
        is_due = staging.id not in referenced_ids and not awaits_pool
        if is_due and await admit_stale_restore(node_ctx, staging, volumes):
            await discard_images(node_ctx, staging, volumes)
            await run_file_io(partial(staging.discard, volumes))
            _log.info("removed the files of an interrupted restore", id=staging.id)


async def remove_leftovers_periodically(node_ctx: NodeContext) -> None:
    """Run `remove_leftovers` now and then periodically."""
    while True:
        try:
            await remove_leftovers(node_ctx)
            await trash_abandoned_restores(node_ctx)
        except BlixardError as error:
            _log.warning("failed to remove the files of interrupted restores", error=str(error))
            await asyncio.sleep(min(_CLEANUP_RETRY_SECONDS, STALE_SECONDS))
        else:
            await asyncio.sleep(STALE_SECONDS)


async def run_file_io(call: Callable[[], T]) -> T:
    """Run a blocking call on staged files, and translate its errors."""
    with file_errors("cannot stage the restored files"):
        return await in_thread(call)
