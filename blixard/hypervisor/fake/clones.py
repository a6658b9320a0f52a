"""Implements `Backend.clone_disks` in the fake backend by copying the placeholder files."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Domain, Proceed
from blixard.hypervisor.contract.clone_source import Original
from blixard.hypervisor.disks import clone as cloning
from blixard.hypervisor.disks.copy import not_to_copy
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import is_placeholder
from blixard.hypervisor.host.check import check_domain
from blixard.hypervisor.host.files import write_private


class FakeClones(FakeDomains):
    """The cloning method of `FakeBackend`."""

    async def clone_disks(self, domain: Domain, original: Original, proceed: Proceed) -> bool:
        check_domain(domain, self._networks.names)
        cloning.check_original(original)
        self._enter("clone_disks", original.uuid)
        if await cloning.is_made(domain, is_placeholder):
            return True
        async with self.turns.take(original.uuid):
            contents = await self._serial.run(original.uuid, self._contents(domain, original))

        async def write(path: str, _: Proceed) -> bool:
            self._inject("clone_disks:write", original.uuid)
            await asyncio.to_thread(write_private, Path(path), contents[path])
            return True

        async def work() -> bool:
            needed, directory = sum(map(len, contents.values())), Path(domain.directory)
            await asyncio.to_thread(cloning.check_room, directory, needed, original.spare_bytes)
            steps = [(len(text), partial(write, path)) for path, text in contents.items()]
            return await cloning.in_turn(steps, proceed)

        return await self._serial.run(domain.uuid, cloning.all_or_none(domain, original, work))

    async def _contents(self, domain: Domain, original: Original) -> dict[str, bytes]:
        """Return the content of each cloned disk by target path, with the root disk last."""
        record = self._records.get(original.uuid)
        if record is None:
            raise not_to_copy(original.uuid, "does not exist")
        root = record.domain.overlay.path
        await asyncio.to_thread(cloning.check_files, Path(root), domain, original, is_placeholder)
        held: dict[str, bytes] = {}
        if original.snapshot:
            snapshots = await asyncio.to_thread(self._snapshot_files.load, original.uuid)
            if (kept := snapshots.get(original.snapshot)) is None:
                raise cloning.no_snapshot(original)
            held = {**kept.volumes, root: kept.overlay}
        files = {**original.volumes, root: domain.overlay.path}
        return await asyncio.to_thread(
            lambda: {
                copy: held.get(path) or Path(path).read_bytes() for path, copy in files.items()
            }
        )
