"""Exports a running guest's disks over NBD as they were at a checkpoint.

The job is the same as libvirt's pull-mode backup: QEMU copies each block to a scratch file before
the guest overwrites it, and exports that file backed by the disk. Blixard sends the QMP commands
itself, through libvirt; docs/development/decisions/062-checkpoints.md explains why. Functions that
take a ``virConnect`` or a ``virDomain`` block and may raise libvirtError.

Source: QEMU, docs/interop/bitmaps.rst and live-block-operations.rst.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import libvirt

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks.checkpoint_names import chain_of
from blixard.hypervisor.libvirt.checkpoints.bitmaps import SeenDisk, Survey, ask_qemu, node_of
from blixard.hypervisor.libvirt.xml.domain import parsed
from blixard.model.errors import BlixardError, Code

CHANGES = "changes"
"""The name of the bitmap on an incremental disk's export."""
OVERLAY = "overlay"
"""The export that reports the root overlay's allocated blocks for a non-incremental read.

It shows the disk's current state and not the checkpoint's. It may report too many blocks but never
too few, because an overlay never returns a block to its base, even after a discard.
"""

_OURS = "blixard-"
_GUESTS = Path("/var/lib/libvirt/qemu")
_NAME_CHARACTERS = 20
_END_SECONDS = 30.0
_ASK_AGAIN_SECONDS = 0.01


class Place(NamedTuple):
    """The paths of a job's files, as QEMU sees them.

    The files are in libvirt's per-domain directory, where AppArmor allows QEMU to write. `libvirt`
    is the path of ``/var/lib/libvirt`` in this process.
    """

    uuid: str
    boot: int
    name: str
    libvirt: Path

    @property
    def directory(self) -> Path:
        """The per-domain directory, which libvirt removes when QEMU exits."""
        return _GUESTS / f"domain-{self.boot}-{self.name[:_NAME_CHARACTERS]}"

    @property
    def socket(self) -> Path:
        """The NBD server's socket."""
        return self.directory / f"{_OURS}nbd"

    def scratch(self, disk: str) -> Path:
        """Return the file that preserves the blocks of `disk` that the guest overwrites."""
        return self.directory / f"{_OURS}{self.uuid}-{disk}.qcow2"

    def here(self, path: Path) -> Path:
        """Translate one of QEMU's paths to the path in this process."""
        return self.libvirt / path.relative_to(_GUESTS.parent)


def scratch_files(libvirt_directory: Path, uuid: str) -> Iterator[Path]:
    """Yield a domain's scratch files from any boot, since a host crash leaves them behind."""
    return (libvirt_directory / _GUESTS.name).glob(f"domain-*/{_OURS}{uuid}-*.qcow2")


def prepare(domain: Any, found: Survey, place: Place) -> None:
    """Open the existing, empty scratch files and start the NBD server before the checkpoint."""
    if domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE:
        raise BlixardError(Code.CONFLICT, f"another libvirt job is running on domain {found.name}")
    for disk in found.written:
        # AppArmor allows no locks there, and the file need not survive QEMU's exit.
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
    """Return the actions of the QEMU transaction that takes the checkpoint. No I/O.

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
    """Remove all remains of a job, except its files and the checkpoint's bitmaps.

    Raises UNAVAILABLE if the job does not stop.
    """
    # Stop the server before cancelling the jobs, or it would serve data from after the checkpoint.
    job_ids = {job["id"] for job in ask_qemu(domain, "query-jobs") if job["id"].startswith(_OURS)}
    if place.here(place.socket).is_socket():  # any other server belongs to another client
        _unless_gone(domain, "nbd-server-stop")
    until = time.monotonic() + _END_SECONDS
    while job_ids:
        if time.monotonic() > until:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"timed out waiting for the checkpoint export of {domain.name()} to stop",
            )
        for job in job_ids:
            _unless_gone(domain, "job-cancel", id=job)
        time.sleep(_ASK_AGAIN_SECONDS)  # this dedicated connection receives no events
        job_ids &= {job["id"] for job in ask_qemu(domain, "query-jobs")}
    nodes = ask_qemu(domain, "query-named-block-nodes", flat=True)
    for node in nodes:
        if node["node-name"].startswith(_OURS):
            ask_qemu(domain, "blockdev-del", node_name=node["node-name"])
    # If a volume is detached during a read, libvirt fails to close its nodes and forgets them.
    attached = {node_of(source) for source in parsed(domain.XMLDesc()).iter("source")}
    for node in nodes:
        name, bitmaps = node["node-name"], node.get("dirty-bitmaps", ())
        if name not in attached and any(chain_of(bitmap.get("name", "")) for bitmap in bitmaps):
            _unless_gone(domain, "blockdev-del", node_name=name)
            _unless_gone(domain, "blockdev-del", node_name=name.replace("-format", "-storage"))


def _unless_gone(domain: Any, command: str, **arguments: object) -> None:
    with suppress(BlixardError):  # the caller's next query finds anything that remains
        ask_qemu(domain, command, **arguments)


def _scratch(disk: SeenDisk) -> str:
    return _OURS + disk.name
