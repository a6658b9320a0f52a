"""Finds orphans: VMs and volumes that exist on this node but have no record in the cluster.

Orphans appear when a node rejoins the cluster after a removal that deleted its VMs' records. The
orphans' domains, disks and backing images are kept until an operator adopts or discards them.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.contract.adoption import OrphanPredicate
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host import locks
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.services.base.node_context import NodeContext
from blixard.state.pools.orphans import is_misplaced

VOLUME_PREFIX = "volume-"
"""ListForeignDomains also lists orphaned volumes. Each is named this prefix plus its UUID."""


def orphan_predicate(node_ctx: NodeContext) -> OrphanPredicate:
    """Return a predicate for domains in this node's data directory that are none of its VMs."""
    state, root = node_ctx.state_machine.state, node_ctx.files.vms

    def is_orphan(uuid: str, directory: str) -> bool:
        is_unexpected = uuid not in state.vms or is_misplaced(state, uuid, node_ctx.node)
        return is_unexpected and Path(directory).parent == root

    return is_orphan


def orphaned_volumes(node_ctx: NodeContext) -> tuple[ForeignDomain, ...]:
    """Return the volume files that have no record, each presented as a domain. Blocking."""
    recorded = {volume.uuid for volume in node_ctx.state_machine.state.volumes.values()}
    files = sorted(node_ctx.files.volumes.glob("*.qcow2"))
    return tuple(
        ForeignDomain(
            name=f"{VOLUME_PREFIX}{file.stem}",
            disk_path=str(file),
            problem="this is a volume: use blixard image import to copy its file",
            left_over=True,
        )
        for file in files
        if file.stem not in recorded
    )


def discard_volume(path: Path) -> None:
    """Remove an orphaned volume, unless a guest or a restore has the file open. Blocking."""
    with file_errors(f"checking whether {path} is in use"):
        is_open = locks.is_locked([path], locks.QEMU_READ_LOCK)
    if is_open:
        message = (
            f"{path} is in use by a guest or a restore, and may be the newest copy of a volume: "
            "see docs/operations/lost-disks.md, section A volume under another UUID"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
    remove_volume(path)


def orphan_backing_images(vm_root: Path, known: Collection[str]) -> frozenset[str]:
    """Return the SHA-256 of each backing image of an orphaned VM's disks. Blocking."""
    hashes = set()
    # If a root disk is in a storage pool, a small text file in the VM's directory names the backing
    # image.
    for note in vm_root.glob(f"*/{VmFiles(Path()).base_note}"):
        if note.parent.name not in known:
            with suppress(OSError):
                hashes.add(note.read_text())
    for disk in vm_root.glob("*/*.qcow2"):
        if disk.parent.name not in known:
            try:
                header = read_header(disk)
            except (BlixardError, OSError):
                continue  # a damaged disk no longer needs its backing image
            if header is not None and header.backing_path:
                hashes.add(Path(header.backing_path).name)
    return frozenset(hashes)
