"""Finds out whether data exists, is in use, and is newer than the cluster state."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host import description_files
from blixard.hypervisor.host.layout import is_file
from blixard.model.replicated.descriptions import DataKind, DataRef, Description, decode
from blixard.model.trash import TrashKind
from blixard.reconcile.deletion.guest_data import GuestData, Part
from blixard.reconcile.deletion.ports import GatePorts
from blixard.reconcile.deletion.rules import WITHOUT_RECORD, Cause, Evidence
from blixard.state.pools.disks import is_shared


class Findings(NamedTuple):
    """The evidence about data, with the existing parts and their descriptions."""

    evidence: Evidence
    parts: tuple[Part, ...]
    descriptions: dict[DataRef, Description]


async def examine(
    ports: GatePorts, data: GuestData, cause: Cause, *, ends_guest: bool = False
) -> Findings:
    """Examine data. See `DeletionGate.admit` for the parameters."""
    disks, descriptions = await find_disks(ports, data.parts), {}
    for ref in sorted({part.ref for part in disks if part.ref}):
        if description := await ports.storage().descriptions.store.read(ref):
            descriptions[ref] = description
    evidence = Evidence(
        has_disks=any(disks.values()),
        is_in_use=await _is_in_use(ports, data, disks, cause, ends_guest=ends_guest),
        is_newer=await _is_newer(ports, descriptions.values()),
        is_unknown=any(part.ref and part.ref not in descriptions for part in disks if disks[part]),
    )
    return Findings(evidence, tuple(disks), descriptions)


async def find_disks(ports: GatePorts, parts: Collection[Part]) -> dict[Part, list[Path]]:
    """Return the disks of each part that exists."""
    found: dict[str, list[Path]] = {}
    for pool in sorted({part.pool for part in parts}):
        await ports.require_pool(pool)
        paths = [part.path for part in parts if part.pool == pool]
        if is_file(paths[0]):
            found |= await ports.examine(pool, f"find {paths}", partial(disk_files.find, paths))
        else:
            driver = ports.storage().backend.storage(paths[0])
            found |= {path: [Path(path)] for path in paths if await driver.exists(path)}
    return {part: found[part.path] for part in parts if part.path in found}


async def image_users(ports: GatePorts, sha256: str) -> list[str]:
    """Return the names of the VM directories with a disk that needs an image.

    The disks decide, because a restored record can name another image than its VM's disk does.
    """

    def needs_image(directory: Path) -> bool:
        ref = DataRef(DataKind.VM, directory.name)
        description = decode(description_files.load(ports.data, ref.name))
        is_described = description and description.vm and description.vm.image_sha256 == sha256
        return bool(is_described) or sha256 in disk_files.base_images(directory)

    def find() -> list[str]:
        return [path.name for path in sorted(ports.data.vms.glob("*")) if needs_image(path)]

    return await ports.examine("", sha256, find)


async def _is_newer(ports: GatePorts, descriptions: Collection[Description]) -> bool:
    if not descriptions or not any(map(ports.storage().descriptions.is_newer, descriptions)):
        return False
    await ports.read_index()  # This node may only lag behind the log.
    return any(map(ports.storage().descriptions.is_newer, descriptions))


async def _is_in_use(
    ports: GatePorts,
    data: GuestData,
    disks: Mapping[Part, list[Path]],
    cause: Cause,
    *,
    ends_guest: bool,
) -> bool:
    if cause is Cause.OVERWRITE or data.kind is TrashKind.IMAGE:
        return False
    if data.kind is TrashKind.REPLICA and cause in {Cause.ORDERED, Cause.EXPIRED}:
        return False  # The caller interrupts the replica's transfer, and waits for it.
    if data.kind is TrashKind.VM and (domain := await ports.storage().backend.observe(data.key)):
        if ends_guest:
            return False
        # A deleted VM has no domain, unless the VM has been undeleted since.
        if domain.state in ACTIVE_STATES or cause is Cause.EXPIRED:
            return True
    for part, files in disks.items():
        if files and await _is_open(ports, part, files, cause):
            return True
    return False


async def _is_open(ports: GatePorts, part: Part, files: list[Path], cause: Cause) -> bool:
    state, has_record = ports.state(), cause not in {*WITHOUT_RECORD, Cause.DISCARDED}
    if is_shared(state, part.pool):
        # A dead host's lock can last forever. Such a lock therefore counts only if lost log entries
        # can have left a guest on a host that no record names, and an operator can overrule it.
        if cause is Cause.DISCARDED or (has_record and not state.history_gaps):
            return False
        if not is_file(part.path):
            return bool(await ports.storage().pools.users(state.pools[part.pool], part.path))
    # The backend ends its own readers of a recorded disk, such as a backup.
    check = partial(disk_files.is_open, files, by_readers=not has_record)
    return await ports.examine(part.pool, f"locks {part.path} {has_record}", check)
