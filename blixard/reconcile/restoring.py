"""The first step of a VM that comes from a backup: its files take their places."""

from __future__ import annotations

from functools import partial

from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.vm_backup_commands import VmRestored
from blixard.reconcile.ports import Ports
from blixard.vm.files import translate_os_error
from blixard.vm.staging import Staging


async def take_files(ports: Ports, record: VmRecord) -> None:
    """Replace what the VM has, and take note of it; after a crash it is simply done again.

    :raises BlixardError: FAILED_PRECONDITION where the new files are gone; the old ones stay then.
    """
    how, files = record.restoring, ports.files(record.uuid)
    assert how is not UNSET
    staging = Staging(files.directory.parent, how.id)
    try:
        if await in_thread(staging.is_waiting):
            await ports.backend.undefine(record.uuid, str(files.directory))
            await in_thread(partial(staging.hand_over, files))
        whole = await in_thread(partial(staging.was_handed_over, files))
    except OSError as error:
        raise translate_os_error(error, "putting the restored files in place") from error
    if not whole and not record.deleting:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the restored files in {staging.files.directory} are gone: delete {record.name}, and "
            "restore it again",
        )
    for uuid in how.volumes:
        await ports.volumes.discard(uuid)
    await ports.propose(VmRestored(uuid=record.uuid))
