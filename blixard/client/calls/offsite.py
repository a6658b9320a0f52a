"""Client methods for off-site copies of backup stores."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteCopy, OffsiteCopySpec

POLL_SECONDS_MAX = 2.0


class OffsiteCalls(Calls):
    """AsyncClient's methods for off-site copies."""

    async def set_offsite_copy(
        self,
        spec: OffsiteCopySpec,
        *,
        update_mask: Sequence[str] = (),
        dry_run: bool = False,
        expect_revision: int = 0,
        allow_unencrypted: bool = False,
        create_only: bool = False,
    ) -> r.OffsiteCopyReply:
        """Create an off-site copy, or update the copy of that name.

        An update changes the fields in `update_mask`, or all fields if it is empty.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param allow_unencrypted: accept a new copy of a store that is not encrypted.
        :param create_only: fail with ALREADY_EXISTS if the copy exists.
        """
        request = r.SetOffsiteCopyRequest(
            spec=spec,
            update_mask=tuple(update_mask),
            dry_run=dry_run,
            expect_revision=expect_revision,
            allow_unencrypted=allow_unencrypted,
            create_only=create_only,
        )
        return await self._unary(request, r.OffsiteCopyReply)

    async def offsite_copies(self) -> tuple[OffsiteCopy, ...]:
        """List the off-site copies with their status, ordered by name."""
        return (await self._unary(r.ListOffsiteCopiesRequest(), r.ListOffsiteCopiesReply)).copies

    async def start_offsite_copy(self, name: str) -> r.OffsiteCopyReply:
        """Make the next run of an off-site copy due, without waiting for the run."""
        return await self._unary(r.StartOffsiteCopyRequest(name=name), r.OffsiteCopyReply)

    async def run_offsite_copy(self, name: str) -> OffsiteCopy:
        """Start a run of an off-site copy, and wait until it has succeeded.

        The run continues if the caller stops waiting.

        :raises BlixardError: FAILED_PRECONDITION if the run fails or is cancelled.
        """
        number, delay = (await self.start_offsite_copy(name)).run_number, 0.05
        while True:
            copy = next((c for c in await self.offsite_copies() if c.spec.name == name), None)
            if copy is None:
                raise BlixardError(Code.NOT_FOUND, f"off-site copy {name} was deleted meanwhile")
            run = copy.run
            if run.number >= number and not run.is_running:
                if run.succeeded_ms == run.began_ms:
                    return copy
                problem = (
                    f"has failed: {run.message}"
                    if run.failures
                    else "was changed meanwhile, or its run was cancelled"
                )
                raise BlixardError(Code.FAILED_PRECONDITION, f"off-site copy {name} {problem}")
            if not run.is_running and not copy.next_at_ms:
                message = f"off-site copy {name} was paused meanwhile"
                raise BlixardError(Code.FAILED_PRECONDITION, message)
            await asyncio.sleep(delay)
            delay = min(delay * 1.1, POLL_SECONDS_MAX)

    async def delete_offsite_copy(self, name: str) -> None:
        """Delete an off-site copy. The bucket keeps its backups."""
        await self._unary(r.DeleteOffsiteCopyRequest(name=name), r.OffsiteCopyReply)
