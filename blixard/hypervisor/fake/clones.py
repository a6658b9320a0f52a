"""Implements `Backend.clone_disks` in the fake backend by copying the placeholder files."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.disks import clone as disk_clone
from blixard.hypervisor.disks.copy import cannot_copy_error
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import is_placeholder, with_base
from blixard.hypervisor.host.check import check_domain
from blixard.hypervisor.host.files import write_private


class FakeClones(FakeDomains):
    """The cloning method of `FakeBackend`."""

    async def clone_disks(
        self, domain: Domain, clone_source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        check_domain(domain, self._networks.names)
        disk_clone.check_clone_source(clone_source)
        self._begin_call("clone_disks", clone_source.uuid)
        if await disk_clone.clone_exists(domain, is_placeholder):
            return True
        async with self.reader_lock.acquire(clone_source.uuid):
            contents = await self._serial.run(
                clone_source.uuid, self._contents(domain, clone_source)
            )

        async def write(path: str, _: ProgressCallback) -> bool:
            self._inject_fault("clone_disks:write", clone_source.uuid)
            content = with_base(contents[path], domain.overlay.base_path)
            await asyncio.to_thread(write_private, Path(path), content)
            return True

        async def work() -> bool:
            needed, directory = sum(map(len, contents.values())), Path(domain.overlay.path).parent
            await asyncio.to_thread(
                disk_clone.check_free_space, directory, needed, clone_source.spare_bytes
            )
            steps = [(len(text), partial(write, path)) for path, text in contents.items()]
            return await disk_clone.run_steps(steps, on_progress)

        return await self._serial.run(
            domain.uuid, disk_clone.create_atomically(domain, clone_source, work)
        )

    async def _contents(self, domain: Domain, clone_source: CloneSource) -> dict[str, bytes]:
        """Return the content of each cloned disk by target path, with the root disk last."""
        record = self._records.get(clone_source.uuid)
        if record is None:
            raise cannot_copy_error(clone_source.uuid, "does not exist")
        root = record.domain.overlay.path
        copies = (domain.overlay.path, *clone_source.volumes.values())
        self._refuse_rbd("copy", (root, *clone_source.volumes, *copies))
        await asyncio.to_thread(
            disk_clone.check_files, Path(root), domain, clone_source, is_placeholder
        )
        snapshot_contents: dict[str, bytes] = {}
        if clone_source.snapshot:
            snapshots = await asyncio.to_thread(self._snapshot_files.load, clone_source.uuid)
            if (snapshot := snapshots.get(clone_source.snapshot)) is None:
                raise disk_clone.missing_snapshot_error(clone_source)
            snapshot_contents = {**snapshot.volumes, root: snapshot.overlay}
        files = {**clone_source.volumes, root: domain.overlay.path}
        return await asyncio.to_thread(
            lambda: {
                copy: snapshot_contents.get(path) or Path(path).read_bytes()
                for path, copy in files.items()
            }
        )
