"""The job by which a running guest's disks are read over NBD as they were when it began.

It is the one that libvirt makes for a backup in pull mode: QEMU copies each block to a scratch file
before the guest overwrites it, and serves that file with the disk below it. It is asked of QEMU
itself, through libvirt: docs/decisions/062-checkpoints.md says why. Functions that take a
``virConnect`` or a ``virDomain`` block and may raise libvirtError.

Source: QEMU, docs/interop/bitmaps.rst and live-block-operations.rst.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import libvirt

from blixard.model.errors import BlixardError, Code
from blixard.vm.checkpoints import BLOCK_BYTES
from blixard.vm.libvirt.bitmaps import SeenDisk, Survey, ask_qemu, node_of
from blixard.vm.libvirt.domain_xml import parsed
from blixard.vm.readings import chain_of

CHANGES = "changes"
"""The bitmap that the export of an incremental disk has."""
OVERLAY = "overlay"
"""The export that tells which blocks the root disk has of its own, where that is not incremental.

It is the disk as it is now, not at the checkpoint. That may name too much and never too little:
an overlay gives no block back to its image, not even one that the guest discards.
"""

_OURS = "blixard-"
_GUESTS = Path("/var/lib/libvirt/qemu")
_NAME_CHARACTERS = 20
_END_SECONDS = 30.0
_ASK_AGAIN_SECONDS = 0.01


class Place(NamedTuple):
    """Where a job's files are: in the directory that libvirt makes for a guest's process, which is
    the one that AppArmor lets it write to. `libvirt` is where this process finds
    ``/var/lib/libvirt``; the names are QEMU's.
    """

    uuid: str
    boot: int
    name: str
    libvirt: Path

    @property
    def directory(self) -> Path:
        """It goes with the guest's process."""
        return _GUESTS / f"domain-{self.boot}-{self.name[:_NAME_CHARACTERS]}"

    @property
    def socket(self) -> Path:
        """Of the NBD server."""
        return self.directory / f"{_OURS}nbd"

    def scratch(self, disk: str) -> Path:
        """Keeps what the guest overwrites."""
        return self.directory / f"{_OURS}{self.uuid}-{disk}.qcow2"

    def here(self, path: Path) -> Path:
        """One of those as this process finds it."""
        return self.libvirt / path.relative_to(_GUESTS.parent)


def scratch_files(libvirt_directory: Path, uuid: str) -> Iterator[Path]:
    """Those of any boot: a host that crashed has left the directories of its guests."""
    return (libvirt_directory / _GUESTS.name).glob(f"domain-*/{_OURS}{uuid}-*.qcow2")


def prepare(domain: Any, found: Survey, place: Place) -> None:
    """All that can be done before the checkpoint. The scratch files are there, empty."""
    if domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE:
        raise BlixardError(Code.CONFLICT, f"libvirt has another job at domain {found.name}")
    for disk in found.written:
        # AppArmor allows no locks there, and nothing of the file has to outlast QEMU.
        file = {"driver": "file", "filename": str(place.scratch(disk.name)), "locking": "off"}
        ask_qemu(
            domain,
            "blockdev-add",
            driver="qcow2",
            node_name=_scratch(disk),
            file=file,
            backing=disk.node,
            cache={"no-flush": True},
        )
    ask_qemu(domain, "nbd-server-start", addr={"type": "unix", "data": {"path": str(place.socket)}})


def actions(
    found: Survey, checkpoint: str, since: str, incremental: Collection[str]
) -> list[dict[str, object]]:
    """The checkpoint, as one transaction of QEMU's. Pure.

    :param incremental: the names of the disks that have the bitmap `since`.
    """
    steps: list[tuple[str, dict[str, object]]] = []
    for disk in found.written:
        scratch = _scratch(disk)
        new = {"node": disk.node, "name": checkpoint, "granularity": BLOCK_BYTES}
        steps.append(("block-dirty-bitmap-add", {**new, "persistent": True}))
        if disk.name in incremental:
            copy = {"node": scratch, "name": CHANGES, "granularity": BLOCK_BYTES, "disabled": True}
            old = [{"node": disk.node, "name": since}]
            steps.append(("block-dirty-bitmap-add", copy))
            steps.append(
                ("block-dirty-bitmap-merge", {"node": scratch, "target": CHANGES, "bitmaps": old})
            )
        job = {"job-id": f"{scratch}-{checkpoint}", "device": disk.node, "target": scratch}
        steps.append(("blockdev-backup", {**job, "sync": "none"}))
    return [{"type": kind, "data": data} for kind, data in steps]


def serve(domain: Any, found: Survey, incremental: Collection[str]) -> None:
    """Export each disk under its name, after the checkpoint."""

    def export(name: str, node: str, **more: object) -> None:
        ask_qemu(
            domain,
            "block-export-add",
            type="nbd",
            id=_OURS + name,
            name=name,
            node_name=node,
            **more,
        )

    for disk in found.disks:
        bitmaps = [CHANGES] if disk.name in incremental else []
        export(disk.name, disk.node if disk.read_only else _scratch(disk), bitmaps=bitmaps)
    if (root := found.disks[0]).name not in incremental:
        export(OVERLAY, root.node, allocation_depth=True)


def end(domain: Any, place: Place) -> None:
    """Undo whatever there is of a job, but for its files and the checkpoint's bitmaps.

    Raises UNAVAILABLE where the job does not end.
    """
    # Listed first: a job that is cancelled under a server would have it tell of another moment.
    ours = {job["id"] for job in ask_qemu(domain, "query-jobs") if job["id"].startswith(_OURS)}
    if place.here(place.socket).is_socket():  # another server is somebody else's
        _unless_gone(domain, "nbd-server-stop")
    until = time.monotonic() + _END_SECONDS
    while ours:
        if time.monotonic() > until:
            raise BlixardError(Code.UNAVAILABLE, f"the reading of {domain.name()} does not end")
        for job in ours:
            _unless_gone(domain, "job-cancel", id=job)
        time.sleep(_ASK_AGAIN_SECONDS)  # this connection is its own, and hears of no events
        ours &= {job["id"] for job in ask_qemu(domain, "query-jobs")}
    nodes = ask_qemu(domain, "query-named-block-nodes", flat=True)
    for node in nodes:
        if node["node-name"].startswith(_OURS):
            ask_qemu(domain, "blockdev-del", node_name=node["node-name"])
    # libvirt cannot close a volume that the guest lets go of while it is read, and forgets it.
    had = {node_of(source) for source in parsed(domain.XMLDesc()).iter("source")}
    for node in nodes:
        name, bitmaps = node["node-name"], node.get("dirty-bitmaps", ())
        if name not in had and any(chain_of(one.get("name", "")) for one in bitmaps):
            _unless_gone(domain, "blockdev-del", node_name=name)
            _unless_gone(domain, "blockdev-del", node_name=name.replace("-format", "-storage"))


def _unless_gone(domain: Any, command: str, **arguments: object) -> None:
    with suppress(BlixardError):  # what is still there is seen next
        ask_qemu(domain, command, **arguments)


def _scratch(disk: SeenDisk) -> str:
    return _OURS + disk.name
