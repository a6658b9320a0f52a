"""Exports a running guest's disks over NBD as they were at a checkpoint.

The job is the same as libvirt's pull-mode backup: QEMU copies each block to a scratch file before
the guest overwrites it, and exports the scratch file with the disk as its backing file. Blixard
sends the QMP commands itself, through libvirt; docs/design/replication.md#checkpoints
explains why. If a function takes a ``virConnect`` or a ``virDomain``, it blocks and may raise
libvirtError.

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
from blixard.hypervisor.libvirt.checkpoints.bitmaps import (
    DomainDisks,
    ObservedDisk,
    block_node_name,
    qmp_command,
)
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, parse_xml
from blixard.model.errors import BlixardError, Code

CHANGES_BITMAP = "changes"
"""The name under which the dirty bitmap is exported for a disk that is read incrementally."""
OVERLAY_EXPORT = "overlay"
"""The name of the export that reports which blocks the root disk's overlay has allocated.

A non-incremental read uses this export. The export shows the disk's current state and not its state
at the checkpoint. The export may therefore report too many blocks. It never reports too few,
because an allocated block stays allocated in the overlay, even after a discard.
"""

_NAME_PREFIX = "blixard-"
_QEMU_STATE_DIRECTORY = Path("/var/lib/libvirt/qemu")
_NAME_CHARACTERS = 20
_ABORT_TIMEOUT_SECONDS = 30.0
_POLL_SECONDS = 0.01


class JobPaths(NamedTuple):
    """The paths of a job's files, as QEMU sees them.

    The files are in libvirt's per-domain directory, where AppArmor allows QEMU to write.
    `libvirt_directory` is the path of ``/var/lib/libvirt`` in this process.
    """

    uuid: str
    domain_id: int
    name: str
    libvirt_directory: Path

    @property
    def directory(self) -> Path:
        """The per-domain directory, which libvirt removes when QEMU exits."""
        return _QEMU_STATE_DIRECTORY / f"domain-{self.domain_id}-{self.name[:_NAME_CHARACTERS]}"

    @property
    def socket(self) -> Path:
        """The NBD server's socket."""
        return self.directory / f"{_NAME_PREFIX}nbd"

    def scratch(self, disk: str) -> Path:
        """Return the file that preserves the blocks of `disk` that the guest overwrites."""
        return self.directory / f"{_NAME_PREFIX}{self.uuid}-{disk}.qcow2"

    def local_path(self, path: Path) -> Path:
        """Translate one of QEMU's paths to the path in this process."""
        return self.libvirt_directory / path.relative_to(_QEMU_STATE_DIRECTORY.parent)


def scratch_files(libvirt_directory: Path, uuid: str) -> Iterator[Path]:
    """Yield a domain's scratch files from any boot, since a host crash leaves them behind."""
    return (libvirt_directory / _QEMU_STATE_DIRECTORY.name).glob(
        f"domain-*/{_NAME_PREFIX}{uuid}-*.qcow2"
    )


def prepare(domain: Any, domain_disks: DomainDisks, paths: JobPaths) -> None:
    """Make QEMU open the scratch files and start its NBD server.

    Call this before taking the checkpoint. The scratch files must already exist and be empty.
    """
    if domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE:
        raise BlixardError(
            Code.CONFLICT, f"another libvirt job is running on domain {domain_disks.name}"
        )
    for disk in domain_disks.writable:
        # Locking is off because AppArmor allows no locks in this directory. Flushing is off because
        # the file need not survive QEMU's exit.
        file = {"driver": "file", "filename": str(paths.scratch(disk.name)), "locking": "off"}
        qmp_command(
            domain,
            "blockdev-add",
            driver="qcow2",
            node_name=_scratch_node_name(disk),
            file=file,
            backing=disk.node,
            cache={"no-flush": True},
        )
    qmp_command(
        domain, "nbd-server-start", addr={"type": "unix", "data": {"path": str(paths.socket)}}
    )


def transaction_actions(
    domain_disks: DomainDisks, checkpoint: str, since: str, incremental: Collection[str]
) -> list[dict[str, object]]:
    """Return the actions of the QEMU transaction that takes the checkpoint. No I/O.

    :param incremental: the names of the disks that have the bitmap `since`.
    """
    steps: list[tuple[str, dict[str, object]]] = []
    for disk in domain_disks.writable:
        scratch = _scratch_node_name(disk)
        new_bitmap = {"node": disk.node, "name": checkpoint, "granularity": BLOCK_BYTES}
        steps.append(("block-dirty-bitmap-add", {**new_bitmap, "persistent": True}))
        if disk.name in incremental:
            changes_bitmap = {
                "node": scratch,
                "name": CHANGES_BITMAP,
                "granularity": BLOCK_BYTES,
                "disabled": True,
            }
            previous_bitmaps = [{"node": disk.node, "name": since}]
            steps.append(("block-dirty-bitmap-add", changes_bitmap))
            steps.append(
                (
                    "block-dirty-bitmap-merge",
                    {"node": scratch, "target": CHANGES_BITMAP, "bitmaps": previous_bitmaps},
                )
            )
        job = {"job-id": f"{scratch}-{checkpoint}", "device": disk.node, "target": scratch}
        steps.append(("blockdev-backup", {**job, "sync": "none"}))
    return [{"type": kind, "data": data} for kind, data in steps]


def export_disks(domain: Any, domain_disks: DomainDisks, incremental: Collection[str]) -> None:
    """Export each disk under its target name. Call this after taking the checkpoint."""

    def export(name: str, node: str, **options: object) -> None:
        qmp_command(
            domain,
            "block-export-add",
            type="nbd",
            id=_NAME_PREFIX + name,
            name=name,
            node_name=node,
            **options,
        )

    for disk in domain_disks.disks:
        bitmaps = [CHANGES_BITMAP] if disk.name in incremental else []
        export(
            disk.name, disk.node if disk.read_only else _scratch_node_name(disk), bitmaps=bitmaps
        )
        if disk.name == ROOT_DISK and disk.name not in incremental:
            export(OVERLAY_EXPORT, disk.node, allocation_depth=True)


def tear_down(domain: Any, paths: JobPaths) -> None:
    """Remove all remains of a job, except its files and the checkpoint's bitmaps.

    Raises UNAVAILABLE if the job does not stop.
    """
    # Stop the NBD server before cancelling the jobs. If the server outlived the jobs, it would
    # return data that the guest wrote after the checkpoint.
    job_ids = {
        job["id"] for job in qmp_command(domain, "query-jobs") if job["id"].startswith(_NAME_PREFIX)
    }
    # Stop the NBD server only if Blixard's socket exists. Without that socket, any running server
    # was started by another client.
    if paths.local_path(paths.socket).is_socket():
        _qmp_ignoring_errors(domain, "nbd-server-stop")
    deadline = time.monotonic() + _ABORT_TIMEOUT_SECONDS
    while job_ids:
        if time.monotonic() > deadline:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"timed out waiting for the checkpoint export of {domain.name()} to stop",
            )
        for job in job_ids:
            _qmp_ignoring_errors(domain, "job-cancel", id=job)
        time.sleep(_POLL_SECONDS)  # poll, because this connection receives no events
        job_ids &= {job["id"] for job in qmp_command(domain, "query-jobs")}
    nodes = qmp_command(domain, "query-named-block-nodes", flat=True)
    for node in nodes:
        if node["node-name"].startswith(_NAME_PREFIX):
            qmp_command(domain, "blockdev-del", node_name=node["node-name"])
    # If a volume is detached while it is exported, libvirt fails to close the volume's QEMU block
    # nodes and stops tracking them. Close those block nodes here.
    attached = {block_node_name(source) for source in parse_xml(domain.XMLDesc()).iter("source")}
    for node in nodes:
        name, bitmaps = node["node-name"], node.get("dirty-bitmaps", ())
        if name not in attached and any(chain_of(bitmap.get("name", "")) for bitmap in bitmaps):
            _qmp_ignoring_errors(domain, "blockdev-del", node_name=name)
            _qmp_ignoring_errors(
                domain, "blockdev-del", node_name=name.replace("-format", "-storage")
            )


def _qmp_ignoring_errors(domain: Any, command: str, **arguments: object) -> None:
    with suppress(BlixardError):  # the caller's next query finds anything that remains
        qmp_command(domain, command, **arguments)


def _scratch_node_name(disk: ObservedDisk) -> str:
    return _NAME_PREFIX + disk.name
