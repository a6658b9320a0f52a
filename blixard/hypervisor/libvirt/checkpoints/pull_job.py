"""Exports a running guest's disks over NBD as they were at a checkpoint.

For each writable disk, QEMU gets these block nodes::

    guest device -> filter (copy-before-write) -> disk
                      ^                  \\
    NBD export -> snapshot                -> scratch

The filter copies a block to scratch space before the guest overwrites the block. The snapshot node
(``snapshot-access``) reads each block from the disk or from scratch space. A discard on that node
tells the filter that the block is no longer needed.

Blixard sends the QMP commands itself, through libvirt; docs/design/replication.md#checkpoints
explains why. If a function takes a ``virConnect`` or a ``virDomain``, it blocks and may raise
libvirtError.

Source: QEMU, docs/interop/bitmaps.rst and qapi/block-core.json.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import libvirt

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks.checkpoint_names import chain_of
from blixard.hypervisor.disks.qemu_img import BlockNode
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

COPY_TIMEOUT_SECONDS = 4
"""How long a guest's write waits for the copy of the old block. The export then fails.

Some releases of QEMU store the timeout as nanoseconds in 32 bits, which limits it to 4 s.
"""

_WHOLE_READS_VERSION_MIN = 10
"""The first major version of QEMU that is known to read several blocks of a snapshot correctly."""
_NAME_PREFIX = "blixard-"
_LIBVIRT_PREFIX = "libvirt-"
# The prefixes of the block nodes' names. The rest of a name identifies libvirt's node of the disk.
_SCRATCH, _FILTER, _JOB_FILTER, _SWITCH, _SNAPSHOT = (
    f"{_NAME_PREFIX}{role}-" for role in ("scratch", "filter", "job", "switch", "snapshot")
)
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
        return self.directory / f"{_NAME_PREFIX}{self.uuid}-{disk}.scratch"

    def scratch_socket(self, disk: str) -> Path:
        """Return the socket through which QEMU reaches a scratch file in another directory."""
        return self.directory / f"{_SCRATCH}{disk}"

    def local_path(self, path: Path) -> Path:
        """Translate one of QEMU's paths to the path in this process."""
        return self.libvirt_directory / path.relative_to(_QEMU_STATE_DIRECTORY.parent)


def scratch_files(libvirt_directory: Path, uuid: str) -> Iterator[Path]:
    """Yield a domain's scratch files from any boot, since a host crash leaves them behind."""
    return (libvirt_directory / _QEMU_STATE_DIRECTORY.name).glob(f"domain-*/{_NAME_PREFIX}{uuid}-*")


def needs_block_job(domain_disks: DomainDisks) -> bool:
    """Return whether a block job must insert the filters. No I/O.

    Only a transaction captures disk files and RBD disks at the same point in time, and a
    transaction can insert a filter only as part of a job. Such a filter has no timeout, and fails
    the guest's write if the copy fails.
    """
    return domain_disks.writable != domain_disks.files.writable


def prepare(
    domain: Any, domain_disks: DomainDisks, paths: JobPaths, scratch: Mapping[str, BlockNode]
) -> None:
    """Make QEMU open the scratch space and start its NBD server. Call this before `capture`.

    :param scratch: the options of each writable disk file's scratch node, by target name.
    """
    if domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE:
        raise BlixardError(
            Code.CONFLICT, f"another libvirt job is running on domain {domain_disks.name}"
        )
    disks = domain_disks.files.writable
    for disk in disks:
        qmp_command(domain, "blockdev-add", node_name=_name(_SCRATCH, disk), **scratch[disk.name])
    for disk in () if needs_block_job(domain_disks) else disks:
        # The filter starts with all blocks. QEMU would copy a `bitmap` now, and thereby miss the
        # writes that precede `capture`.
        qmp_command(
            domain,
            "blockdev-add",
            driver="copy-before-write",
            node_name=_name(_FILTER, disk),
            file=disk.node,
            target=_name(_SCRATCH, disk),
            on_cbw_error="break-snapshot",
            cbw_timeout=COPY_TIMEOUT_SECONDS,
            discard="unmap",
        )
        if len(disks) > 1:
            qmp_command(domain, "blockdev-add", **_switch_options(disk, disk.node))
            _connect_device(domain, _find_device(domain, disk), _name(_SWITCH, disk))
    qmp_command(
        domain, "nbd-server-start", addr={"type": "unix", "data": {"path": str(paths.socket)}}
    )


def capture(
    domain: Any, domain_disks: DomainDisks, checkpoint: str, rbd_actions: list[dict[str, object]]
) -> None:
    """Take the checkpoint of all disks at one point in time.

    The new bitmaps start to record no later than the filters start to copy, so the next checkpoint
    misses no write.
    """
    disks, uses_job = domain_disks.files.writable, needs_block_job(domain_disks)
    actions = []
    for disk in disks:
        bitmap = {"node": disk.node, "name": checkpoint, "granularity": BLOCK_BYTES}
        actions.append(_action("block-dirty-bitmap-add", {**bitmap, "persistent": True}))
        if uses_job:
            job = {
                "job-id": f"{_NAME_PREFIX}{disk.name}-{checkpoint}",
                "device": disk.node,
                "target": _name(_SCRATCH, disk),
                "filter-node-name": _name(_JOB_FILTER, disk),
            }
            actions.append(_action("blockdev-backup", {**job, "sync": "none"}))
    qmp_command(domain, "transaction", actions=[*actions, *rbd_actions])
    if uses_job:
        return
    if len(disks) == 1:
        _connect_device(domain, _find_device(domain, disks[0]), _name(_FILTER, disks[0]))
    else:
        # QEMU connects only one device at a time, but it reopens several nodes atomically.
        options = [_switch_options(disk, _name(_FILTER, disk)) for disk in disks]
        qmp_command(domain, "blockdev-reopen", options=options)


def export_disks(
    domain: Any, domain_disks: DomainDisks, since: str, incremental: Collection[str]
) -> None:
    """Export each disk file under its target name. Call this after `capture`.

    :param incremental: the names of the disks that have the bitmap `since`.
    """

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

    role = _JOB_FILTER if needs_block_job(domain_disks) else _FILTER
    version = qmp_command(domain, "query-version")["qemu"]
    for disk in domain_disks.files.disks:
        if disk.read_only:
            export(disk.name, disk.node)
            continue
        snapshot = _name(_SNAPSHOT, disk)
        options: BlockNode = {"driver": "snapshot-access", "file": _name(role, disk)}
        if version["major"] < _WHOLE_READS_VERSION_MIN:
            # If a request begins with copied blocks and continues with other blocks, QEMU 7.2
            # takes the copied blocks from the disk. This node splits each read into single blocks.
            image = options | {"discard": "unmap"}
            options = {"driver": "blkdebug", "image": image, "max-transfer": BLOCK_BYTES}
        qmp_command(domain, "blockdev-add", node_name=snapshot, discard="unmap", **options)
        if disk.name in incremental:
            _copy_changes(domain, disk, since)
        bitmaps = [CHANGES_BITMAP] if disk.name in incremental else []
        # Only a writable export accepts discards. The snapshot node rejects all other writes.
        export(disk.name, snapshot, bitmaps=bitmaps, writable=True)
        export(scratch_export(disk), _name(_SCRATCH, disk))
        if disk.name == ROOT_DISK and disk.name not in incremental:
            export(OVERLAY_EXPORT, disk.node, allocation_depth=True)


def scratch_export(disk: ObservedDisk) -> str:
    """Return the name of the export of a writable disk's scratch space."""
    return f"scratch-{disk.name}"


def tear_down(domain: Any, paths: JobPaths) -> None:
    """Remove all remains of a job, except its files and the checkpoint's bitmaps.

    This also removes a job of version 0.18.0 or earlier, which consists of a block job and a
    scratch node for each disk. Raises UNAVAILABLE if the job does not stop.
    """
    # Stop the NBD server first. If the server outlived the filters, it would return data that the
    # guest wrote after the checkpoint. Without Blixard's socket, any running server was started by
    # another client.
    if paths.local_path(paths.socket).is_socket():
        _qmp_ignoring_errors(domain, "nbd-server-stop")
    filtered = {
        device: node.removeprefix(_SWITCH).removeprefix(_FILTER)
        for node, device in _devices_by_node(domain).items()
        if node.startswith((_SWITCH, _FILTER))
    }
    # A filter that has any parent forbids other writers on its disk, so the device must become the
    # filter's last parent before it can return to the disk.
    for device, key in filtered.items():
        _connect_device(domain, device, _FILTER + key)
    _delete_nodes(domain, _SNAPSHOT, _SWITCH)
    for device, key in filtered.items():
        _connect_device(domain, device, _LIBVIRT_PREFIX + key)
    _cancel_jobs(domain)
    nodes = _delete_nodes(domain, _FILTER, _NAME_PREFIX)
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


def _copy_changes(domain: Any, disk: ObservedDisk, since: str) -> None:
    """Give the snapshot node a frozen copy of the bitmap `since`.

    The copy may include blocks that the guest has written since `capture`, which is harmless.
    """
    node, previous = _name(_SNAPSHOT, disk), [{"node": disk.node, "name": since}]
    bitmap = {"node": node, "name": CHANGES_BITMAP, "granularity": BLOCK_BYTES, "disabled": True}
    merge = {"node": node, "target": CHANGES_BITMAP, "bitmaps": previous}
    actions = [
        _action("block-dirty-bitmap-add", bitmap),
        _action("block-dirty-bitmap-merge", merge),
    ]
    qmp_command(domain, "transaction", actions=actions)


def _cancel_jobs(domain: Any) -> None:
    job_ids = {
        job["id"] for job in qmp_command(domain, "query-jobs") if job["id"].startswith(_NAME_PREFIX)
    }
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


def _delete_nodes(domain: Any, *prefixes: str) -> list[Any]:
    """Delete the nodes with these prefixes, in that order. Return the remaining nodes."""
    nodes = {
        node["node-name"]: node
        for node in qmp_command(domain, "query-named-block-nodes", flat=True)
    }
    for prefix in prefixes:
        for name in [name for name in nodes if name.startswith(prefix)]:
            qmp_command(domain, "blockdev-del", node_name=name)
            del nodes[name]
    return list(nodes.values())


def _devices_by_node(domain: Any) -> dict[str, str]:
    """Return the QOM path of each disk device, by the name of the device's top block node."""
    return {
        # QEMU reports a device's ID instead of its path, if the device has an ID.
        block["inserted"]["node-name"]: str(Path("/machine/peripheral", block["qdev"]))
        for block in qmp_command(domain, "query-block")
        if "inserted" in block and block.get("qdev")
    }


def _find_device(domain: Any, disk: ObservedDisk) -> str:
    if (device := _devices_by_node(domain).get(disk.node)) is None:
        message = f"{disk.path} is being detached, or another block job is using it"
        raise BlixardError(Code.CONFLICT, message)
    return device


def _connect_device(domain: Any, device: str, node: str) -> None:
    """Make a device use another block node. QEMU completes the pending requests first."""
    # QEMU 7.2 aborts if the device already uses that node.
    if qmp_command(domain, "qom-get", path=device, property="drive") != node:
        qmp_command(domain, "qom-set", path=device, property="drive", value=node)


def _switch_options(disk: ObservedDisk, child: str) -> BlockNode:
    """Return the options of a node that passes all requests to `child`."""
    return {"driver": "raw", "node-name": _name(_SWITCH, disk), "file": child, "discard": "unmap"}


def _action(kind: str, data: Mapping[str, object]) -> dict[str, object]:
    return {"type": kind, "data": data}


def _name(prefix: str, disk: ObservedDisk) -> str:
    return prefix + disk.node.removeprefix(_LIBVIRT_PREFIX)
