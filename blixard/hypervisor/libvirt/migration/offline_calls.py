"""Implements offline migration, and the file transfers of a live migration, for libvirt."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from blixard.hypervisor.contract.backend import Domain, Overlay
from blixard.hypervisor.contract.migration import Berth, Sockets
from blixard.hypervisor.disks.offline_stream import Letter
from blixard.hypervisor.disks.overlay import check_base, check_existing, read_header
from blixard.hypervisor.disks.qemu_img import rebase_qcow2
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.host.domain_dir import prepared_storage
from blixard.hypervisor.host.files import make_directory, translate_os_error
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.domain.managed_save import SAVES, file_of
from blixard.hypervisor.libvirt.migration import console_history, offline_files
from blixard.hypervisor.libvirt.migration.offline_transfer import Parting, Reception
from blixard.model.errors import BlixardError, Code


class OfflineCalls:
    """A base of MigrationCalls; LibvirtBackend sets the attributes.

    `saves` is the directory of libvirt's managed save files, and `tpm_states` the directory of its
    TPM states, both as this process sees them.
    """

    _guests: Apart
    _owner: str
    _receptions: dict[str, Reception]
    _histories: dict[str, Reception]
    _define_anew: Callable[[Domain, str], Awaitable[None]]
    saves: Path = SAVES
    tpm_states: Path = tpm_state.STATES

    async def _send_files(
        self, uuid: str, berth: Berth, sockets: Sockets, parting: Parting
    ) -> bool:
        pack = partial(
            offline_files.pack, uuid=uuid, owner=self._owner, berth=berth, saves=self.saves
        )
        notes, files = await self._guests.call(f"pack domain {uuid}", pack)
        files |= await asyncio.to_thread(offline_files.tpm_files, uuid, self.tpm_states)

        async def gone() -> None:
            forget = partial(offline_files.let_go, uuid=uuid, owner=self._owner)
            await self._guests.call(f"forget domain {uuid}", forget)

        return await parting.run(sockets.files, files, msgspec.msgpack.encode(notes), gone)

    async def _expect_files(self, domain: Domain, berth: Berth, sockets: Sockets) -> None:
        """Prepare the directories and start listening for the domain's files."""
        async with prepared_storage(domain, _no_overlay):
            for disk in domain.disks:
                await asyncio.to_thread(remove_volume, Path(disk.path))
                await asyncio.to_thread(make_directory, Path(disk.path).parent)
            place = partial(offline_files.place_of, domain=domain)
            take_in = partial(self._take_in, domain, berth)
            self._receptions[domain.uuid] = Reception(
                sockets.files,
                place,
                take_in,
                met=partial(migration_sockets.remove, sockets),
            )

    def _expect_history(self, domain: Domain, sockets: Sockets) -> None:
        """Listen for the files that a live migration omits: read-only volumes and console log."""
        log, socket_path = Path(domain.console_log), Path(sockets.files)

        def place(name: str) -> Path:
            if name.startswith(offline_files.VOLUME):
                return offline_files.place_of(name, domain)
            return console_history.place_of(name, log)

        async def settle(letter: Letter) -> None:
            try:
                await asyncio.to_thread(console_history.join, log)
            except OSError as error:
                raise translate_os_error(error, "sorting the console's log") from error

        def more(letter: Letter) -> bool:
            return any(file.name.startswith(offline_files.VOLUME) for file in letter.files)

        met = partial(socket_path.unlink, missing_ok=True)
        self._histories[domain.uuid] = Reception(sockets.files, place, settle, met=met, more=more)

    async def _expect_no_more(self, uuid: str) -> None:
        for expected in (self._receptions, self._histories):
            if (reception := expected.pop(uuid, None)) is not None:
                await reception.close()

    async def _take_in(self, domain: Domain, berth: Berth, letter: Letter) -> None:
        """Define the domain for the received files, and undefine it if that fails partway."""
        try:
            notes = msgspec.msgpack.decode(letter.notes, type=offline_files.Baggage)
        except msgspec.MsgspecError as error:
            raise BlixardError(Code.INVALID_ARGUMENT, f"what came is no domain: {error}") from error
        await _settle_disk(domain.overlay)
        try:
            await self._complete(domain, berth, notes)
        except BlixardError:
            forget = partial(offline_files.let_go, uuid=domain.uuid, owner=self._owner)
            with suppress(BlixardError):  # the domain may not be defined yet
                await self._guests.call(f"forget domain {domain.uuid}", forget)
            raise

    async def _complete(self, domain: Domain, berth: Berth, notes: offline_files.Baggage) -> None:
        uuid = domain.uuid
        await self._define_anew(domain, notes.definition)
        snapshots = partial(
            offline_files.define_snapshots, uuid=uuid, owner=self._owner, baggage=notes
        )
        await self._guests.call(f"define the snapshots of domain {uuid}", snapshots)
        memory = offline_files.place_of(offline_files.MEMORY, domain)
        if await asyncio.to_thread(memory.exists):
            await asyncio.to_thread(shutil.move, memory, file_of(domain.name, self.saves))
            settle = partial(offline_files.settle_memory, name=domain.name, berth=berth)
            await self._guests.call(f"settle the memory of domain {uuid}", settle)


async def _no_overlay(overlay: Overlay) -> bool:
    """Only check the base image, because the overlay comes from the source."""
    await asyncio.to_thread(check_base, overlay)
    return False


async def _settle_disk(overlay: Overlay) -> None:
    """Point the root disk's backing file at this host's base image, and validate the disk."""
    path = Path(overlay.path)
    header = await asyncio.to_thread(read_header, path)
    if header is None:
        raise BlixardError(Code.INVALID_ARGUMENT, "no root disk came")
    if (header.backing_path, header.backing_format) != (overlay.base_path, overlay.base_format):
        await rebase_qcow2(path, overlay.base_path, overlay.base_format)
        header = await asyncio.to_thread(read_header, path)
        assert header is not None, "it was there just now"
    check_existing(overlay, header)
