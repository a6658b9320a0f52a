"""Captures a running guest's disks at one point in time, for a clone or a checkpoint.

`begin` starts a push-mode backup job, which copies the disks for a clone. `take_checkpoint` starts
a pull-mode job, which exports them over NBD. If a function takes a ``virConnect``, it blocks and
may raise libvirtError.

QEMU starts the job for all disks at one point in time, and then copies each block before the guest
overwrites it. The guest's file systems are frozen only while the job starts.

Before the freeze and the job begin, a *cleanup note* is written to the live domain's metadata. The
note records what must be undone if blixardd crashes. The note disappears when QEMU exits, together
with the freeze and the job.

Source: https://libvirt.org/formatbackup.html
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element, SubElement

import libvirt
import libvirt_qemu
import structlog

from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.contract.freeze_backoff import (
    FREEZE_FAILED,
    THAW_FAILED,
    slow_freeze_problem,
)
from blixard.hypervisor.disks.clone import missing_snapshot_error
from blixard.hypervisor.disks.copy import PROBLEM_SAVED, cannot_copy_error
from blixard.hypervisor.disks.qemu_img import BlockNode
from blixard.hypervisor.host.files import PARTIAL_SUFFIX, file_errors
from blixard.hypervisor.libvirt.checkpoints import job_pause, pull_job, rbd_checkpoints
from blixard.hypervisor.libvirt.checkpoints.bitmaps import (
    DomainDisks,
    power_changed_error,
)
from blixard.hypervisor.libvirt.connection.errors import (
    is_no_domain,
    is_no_metadata,
    is_no_snapshot,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.definitions import query_mark
from blixard.hypervisor.libvirt.domain.lookup import find_managed, read_persistent_definition
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.guest.agent import REPLY_TIMEOUT_SECONDS
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.domain import agent_state
from blixard.hypervisor.libvirt.xml.rbd import rbd_sources, source_path
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

NAMESPACE = "https://blixard.dev/xmlns/copy/1"
FREEZE_SECONDS = 60
"""The timeout of a freeze. It is long because the guest first flushes all cached writes."""
TIMEOUT_SECONDS = 300.0
"""Timeout for a call that waits for the guest agent several times."""

_ELEMENT = libvirt.VIR_DOMAIN_METADATA_ELEMENT
_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE
_PAUSED_BY_IO_ERROR = [libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_IOERROR]
_ABORT_TIMEOUT_SECONDS = 30.0
_POLL_SECONDS = 0.05

_log = structlog.get_logger(__name__)


class SourceState(NamedTuple):
    """The observed state of a domain whose disks are to be copied.

    `domain_id` is the libvirt domain ID, or None if the domain is off. `writable_disks` maps the
    path of each writable disk to its target name. For a copy from a snapshot, these are the disks
    in that snapshot. `snapshots` has the names of all of the domain's snapshots.
    """

    root: str
    domain_id: int | None
    writable_disks: Mapping[str, str]
    snapshots: frozenset[str]


class FreezeResult(NamedTuple):
    """Whether the guest's file systems were frozen for the job's start, and then thawed.

    `problem` describes a slow freeze, or a failed freeze or thaw; otherwise it is ''.
    """

    quiesced: bool
    thawed: bool
    problem: str = ""


def inspect_source(connect: Any, /, *, clone_source: CloneSource, owner: str) -> SourceState:
    """Inspect a clone source.

    Raises FAILED_PRECONDITION if the domain or snapshot is missing, or the domain has a managed
    save.
    """
    domain = find_managed(connect, clone_source.uuid, owner)
    if domain is None:
        raise cannot_copy_error(clone_source.uuid, "does not exist")
    active = domain.isActive()
    if clone_source.snapshot:
        try:
            snapshot = from_xml(domain.snapshotLookupByName(clone_source.snapshot).getXMLDesc())
        except libvirt.libvirtError as error:
            if is_no_snapshot(error):
                raise missing_snapshot_error(clone_source) from error
            raise
        writable_disks = _writable_disks(snapshot, "domain/")
    elif not active and is_saved(domain):
        raise cannot_copy_error(clone_source.uuid, PROBLEM_SAVED)
    else:
        writable_disks = _writable_disks(from_xml(domain.XMLDesc()))
    return SourceState(
        root=read_persistent_definition(domain).disk_path,
        domain_id=domain.ID() if active else None,
        writable_disks=writable_disks,
        snapshots=frozenset(domain.snapshotListNames()),
    )


def is_active(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether the domain exists and has a QEMU process."""
    domain = find_managed(connect, uuid, owner)
    return domain is not None and bool(domain.isActive())


def has_rbd_disk(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether the domain exists and has a disk in an RBD pool."""
    domain = find_managed(connect, uuid, owner)
    return domain is not None and bool(rbd_sources(from_xml(domain.XMLDesc())))


def begin(
    connect: Any, /, *, uuid: str, owner: str, domain_id: int, files: Mapping[str, str]
) -> FreezeResult:
    """Start copying disks, given by target name, into new standalone files.

    If the guest agent responds, the guest's file systems are thawed before this function returns.
    Otherwise `clean_up` thaws them later. Raises CONFLICT if the guest has stopped or restarted
    since it was inspected.
    """
    domain = _require_running(connect, uuid, owner, domain_id)
    return while_frozen(domain, lambda: domain.backupBegin(backup_xml(files), None, 0))


def take_checkpoint(
    connect: Any,
    /,
    *,
    owner: str,
    domain_disks: DomainDisks,
    paths: pull_job.JobPaths,
    scratch: Mapping[str, BlockNode],
    name: str,
    since: str,
    incremental: Collection[str],
    quiesce: bool,
) -> FreezeResult:
    """Take a checkpoint of a running guest, and export its disk files over NBD.

    The guest is thawed and errors are raised as in `begin`.
    """
    domain = _require_running(connect, paths.uuid, owner, paths.domain_id)
    rbd_actions = rbd_checkpoints.transaction_actions(domain_disks, name)
    try:
        _write_cleanup_flags(domain, ran=domain.state()[0] == libvirt.VIR_DOMAIN_RUNNING)
        pull_job.prepare(domain, domain_disks, paths, scratch)
        freeze_result = while_frozen(
            domain,
            lambda: pull_job.capture(domain, domain_disks, name, rbd_actions),
            quiesce=quiesce,
        )
        pull_job.export_disks(domain, domain_disks, since, incremental)
    except libvirt.libvirtError as error:
        if domain.isActive():
            raise
        raise power_changed_error(paths.uuid) from error
    return freeze_result


def while_frozen(
    domain: Any, action: Callable[[], object], *, quiesce: bool = True
) -> FreezeResult:
    """Freeze the guest's file systems, call only `action`, and thaw them."""
    frozen = bool(_read_cleanup_flag(domain))
    freeze = quiesce and not frozen and _is_thawed(domain)
    _write_cleanup_flags(domain, frozen=frozen or freeze)
    thawed, started = True, time.monotonic()
    try:
        quiesced = freeze and _freeze(domain)
        problem = slow_freeze_problem(time.monotonic() - started) if quiesced else ""
        action()
    finally:
        if frozen or freeze:
            try:
                _thaw(domain)
            except libvirt.libvirtError as error:
                thawed = False
                _log.warning(
                    "failed to thaw the file systems of domain %s: %s", domain.name(), error
                )
    if freeze and not quiesced:
        problem = FREEZE_FAILED
    elif not thawed:
        problem = THAW_FAILED
    # A Windows guest ends the freeze automatically after 10 s, and reports that only as a failure
    # of the thaw. A failed thaw therefore means that the disks may not have been quiesced.
    return FreezeResult(quiesced and thawed, thawed, problem)


def backup_xml(files: Mapping[str, str]) -> str:
    """Return the XML of a backup job for exactly these disks. No I/O."""
    root = Element("domainbackup", mode="push")
    disks = SubElement(root, "disks")
    for name, path in files.items():
        disk = SubElement(disks, "disk", name=name, backup="yes", type="file")
        SubElement(disk, "target", file=path)
        SubElement(disk, "driver", type="qcow2")
    return to_xml(root)


def progress(connect: Any, /, *, uuid: str, owner: str, domain_id: int) -> tuple[int, int] | None:
    """Return the job's progress as (bytes done, total bytes); None once the copies are complete.

    Raises CONFLICT if the guest stopped or the job was aborted, and FAILED_PRECONDITION if the job
    failed.
    """
    domain = _require_running(connect, uuid, owner, domain_id)
    try:
        job = domain.jobStats()
        if job.get("operation") == libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP:
            return job.get("disk_processed", 0), job.get("disk_total", 0)
        job = domain.jobStats(libvirt.VIR_DOMAIN_JOB_STATS_COMPLETED)
    except libvirt.libvirtError:
        # Prefer the clearer error for a stopped guest.
        _require_running(connect, uuid, owner, domain_id)
        raise
    is_backup = job.get("operation") == libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP
    if is_backup and job["type"] == libvirt.VIR_DOMAIN_JOB_COMPLETED:
        return None
    _require_running(connect, uuid, owner, domain_id)
    if is_backup and job["type"] == libvirt.VIR_DOMAIN_JOB_FAILED:
        reason = job.get("errmsg", "no reason given")
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"QEMU could not copy the disks of domain {uuid}: {reason}"
        )
    raise BlixardError(
        Code.CONFLICT, f"the job that copies the disks of domain {uuid} was aborted externally"
    )


def domains_needing_cleanup(connect: Any, /, *, owner: str, directory: Path) -> list[str]:
    """Return the UUIDs of managed domains that have a cleanup note or a scratch file.

    :param directory: the path of ``/var/lib/libvirt`` in this process.
    """
    uuids = []
    for domain in connect.listAllDomains():
        with suppress_errors(is_no_domain):
            mark = query_mark(domain)
            if mark is None or mark.owner != owner:
                continue
            uuid = domain.UUIDString()
            if _read_cleanup_flag(domain) is not None or any(
                pull_job.scratch_files(directory, uuid)
            ):
                uuids.append(uuid)
    return uuids


def clean_up(connect: Any, /, *, uuid: str, owner: str, abort_job: bool, directory: Path) -> bool:
    """Thaw a guest that Blixard froze, and return whether the guest is thawed.

    With `abort_job`, also stop the job and remove its scratch files. Raises UNAVAILABLE if the job
    does not stop.
    """
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        return True
    frozen = frozen_flag = _read_cleanup_flag(domain)
    try:
        if frozen:
            _thaw(domain)
            frozen = False
    except libvirt.libvirtError as error:
        _log.warning("failed to thaw the file systems of domain %s: %s", uuid, error)
    try:
        if abort_job and frozen_flag is not None:
            _abort_job(domain)
            pull_job.tear_down(
                domain, pull_job.JobPaths(uuid, domain.ID(), domain.name(), directory)
            )
            # A block job pauses the guest if the file system of its scratch files fills up. Resume
            # the guest if it was running before the job. If the guest's own disk is full instead,
            # the guest pauses again.
            if _read_cleanup_flag(domain, "ran") and domain.state() == _PAUSED_BY_IO_ERROR:
                domain.resume()
            if not frozen:
                domain.setMetadata(_ELEMENT, None, None, NAMESPACE, _LIVE)
    except libvirt.libvirtError:
        if domain.isActive():
            raise
        frozen = False
    if abort_job:
        with file_errors("removing a scratch file"):
            for file in pull_job.scratch_files(directory, uuid):
                file.unlink(missing_ok=True)
    return not frozen


def _require_running(connect: Any, uuid: str, owner: str, domain_id: int) -> Any:
    domain = find_managed(connect, uuid, owner)
    if domain is None or domain.ID() != domain_id:
        raise BlixardError(
            Code.CONFLICT, f"domain {uuid} stopped while its disks were being copied"
        )
    return domain


def _writable_disks(root: Element, path_prefix: str = "") -> dict[str, str]:
    targets = {}
    for disk in root.iterfind(f"{path_prefix}devices/disk"):
        source = disk.find("source")
        if source is not None and disk.find("readonly") is None:
            targets[source_path(source)] = target(disk)
    return targets


def _read_cleanup_flags(domain: Any) -> dict[str, str] | None:
    with suppress_errors(is_no_metadata, is_wrong_state):
        return from_xml(domain.metadata(_ELEMENT, NAMESPACE, _LIVE)).attrib
    return None


def _read_cleanup_flag(domain: Any, flag_name: str = "frozen") -> bool | None:
    """Return a flag of the cleanup note; None if there is no note.

    "frozen" means that Blixard froze the guest. "ran" means that the guest was running when the
    checkpoint was taken.
    """
    flags = _read_cleanup_flags(domain)
    return None if flags is None else flags.get(flag_name) == "yes"


def _write_cleanup_flags(domain: Any, **changes: bool) -> None:
    flags = (_read_cleanup_flags(domain) or {}) | {
        flag: "yes" if value else "no" for flag, value in changes.items()
    }
    text = to_xml(Element("copy", flags))
    domain.setMetadata(_ELEMENT, text, "blixard-copy", NAMESPACE, _LIVE)


def _agent_command(domain: Any, command: str, seconds: int) -> str:
    reply: str = libvirt_qemu.qemuAgentCommand(domain, json.dumps({"execute": command}), seconds, 0)
    return reply


def _is_thawed(domain: Any) -> bool:
    """Return whether the guest agent reports that the file systems are thawed.

    If another client has frozen them, Blixard neither freezes nor thaws them.
    """
    if domain.state()[0] != libvirt.VIR_DOMAIN_RUNNING:
        return False
    # A command to a disconnected agent would make libvirtd log an error.
    if agent_state(domain.XMLDesc()) != "connected":
        return False
    try:
        return '"thawed"' in _agent_command(domain, "guest-fsfreeze-status", REPLY_TIMEOUT_SECONDS)
    except libvirt.libvirtError as error:
        _log.info(
            "copying domain %s without a file system freeze, because its guest agent is "
            "unavailable: %s",
            domain.name(),
            error,
        )
        return False


def _freeze(domain: Any) -> bool:
    try:
        _agent_command(domain, "guest-fsfreeze-freeze", FREEZE_SECONDS)
    except libvirt.libvirtError as error:
        _log.warning(
            "failed to freeze the file systems of domain %s, so the copy is only "
            "crash-consistent: %s",
            domain.name(),
            error,
        )
        return False
    return True


def _thaw(domain: Any) -> None:
    _agent_command(domain, "guest-fsfreeze-thaw", REPLY_TIMEOUT_SECONDS)
    _write_cleanup_flags(domain, frozen=False)


def _has_blixard_job(domain: Any) -> bool:
    try:
        job = from_xml(domain.backupGetXMLDesc())
    except libvirt.libvirtError as error:
        if error.get_error_code() == libvirt.VIR_ERR_NO_DOMAIN_BACKUP:
            return False
        raise
    files = (element.get("file", "") for element in job.iterfind("disks/disk/target"))
    return any(file.endswith(f".qcow2{PARTIAL_SUFFIX}") for file in files)


def _abort_job(domain: Any) -> None:
    """Abort Blixard's job and wait until libvirt has released and removed the job's files."""
    if domain.jobInfo()[0] == libvirt.VIR_DOMAIN_JOB_NONE or not _has_blixard_job(domain):
        return
    job_pause.set_domain_paused(domain, job_pause.BACKUP, is_paused=False)
    try:
        domain.abortJob()
    except libvirt.libvirtError as error:
        _log.info(
            "failed to abort the backup job of domain %s, which may have just finished: %s",
            domain.name(),
            error,
        )
    deadline = time.monotonic() + _ABORT_TIMEOUT_SECONDS
    while _has_blixard_job(domain):
        if time.monotonic() > deadline:
            raise BlixardError(
                Code.UNAVAILABLE, f"timed out waiting for the backup job of {domain.name()} to stop"
            )
        time.sleep(_POLL_SECONDS)  # poll, because this connection receives no events
