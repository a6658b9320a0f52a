"""Captures a running guest's disks at one point in time, for a backup job or a checkpoint.

Functions that take a ``virConnect`` block and may raise libvirtError.

QEMU starts the job for all disks in one transaction, and then copies each block before the guest
overwrites it. The guest's file systems are frozen only for that start. Before any change, a note in
the live domain's metadata records what must be undone after a crash. The note disappears when QEMU
exits, together with the freeze and the job.

Source: https://libvirt.org/formatbackup.html
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

import libvirt
import libvirt_qemu
import structlog

from blixard.hypervisor.contract.clone_source import Original
from blixard.hypervisor.contract.freeze_backoff import FREEZE_FAILED, THAW_FAILED, why_slow
from blixard.hypervisor.disks.clone import no_snapshot
from blixard.hypervisor.disks.copy import IS_SAVED, not_to_copy
from blixard.hypervisor.host.files import PARTIAL_SUFFIX, file_errors
from blixard.hypervisor.libvirt.checkpoints import pull_job
from blixard.hypervisor.libvirt.checkpoints.bitmaps import Survey, ask_qemu, went_off
from blixard.hypervisor.libvirt.connection.errors import (
    is_no_domain,
    is_no_metadata,
    is_no_snapshot,
    is_wrong_state,
)
from blixard.hypervisor.libvirt.definitions import mark_of
from blixard.hypervisor.libvirt.domain.lookup import definition_of, look_up
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.guest.agent import ANSWER_SECONDS
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.domain import agent_state
from blixard.model.errors import BlixardError, Code

NAMESPACE = "https://blixard.dev/xmlns/copy/1"
FREEZE_SECONDS = 60
"""A guest flushes all cached writes before it confirms the freeze."""
TIMEOUT_SECONDS = 300.0
"""Timeout for a call that waits for the guest agent several times."""

_ELEMENT = libvirt.VIR_DOMAIN_METADATA_ELEMENT
_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE
_HALTED_BY_A_DISK = [libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_IOERROR]
_END_SECONDS = 30.0
_ASK_AGAIN_SECONDS = 0.05

_log = structlog.get_logger(__name__)


class Source(NamedTuple):
    """The observed state of a domain whose disks are to be copied.

    `boot` is the libvirt domain ID, or None if the domain is off. `written` maps the path of each
    writable disk, in the guest or the requested snapshot, to its target name. `snapshots` has the
    names of all of the domain's snapshots.
    """

    root: str
    boot: int | None
    written: Mapping[str, str]
    snapshots: frozenset[str]


class Began(NamedTuple):
    """Whether the guest's file systems were frozen for the job's start, and then thawed.

    `problem` describes a slow freeze, or a failed freeze or thaw; otherwise it is ''.
    """

    quiesced: bool
    thawed: bool
    problem: str = ""


def look(connect: Any, /, *, original: Original, owner: str) -> Source:
    """Inspect a clone source.

    Raises FAILED_PRECONDITION if the domain or snapshot is missing, or the domain is saved.
    """
    domain = _domain(connect, original.uuid, owner)
    if domain is None:
        raise not_to_copy(original.uuid, "does not exist")
    on = domain.isActive()
    if original.snapshot:
        try:
            snapshot = _parsed(domain.snapshotLookupByName(original.snapshot).getXMLDesc())
        except libvirt.libvirtError as error:
            if is_no_snapshot(error):
                raise no_snapshot(original) from error
            raise
        written = _written(snapshot, "domain/")
    elif not on and is_saved(domain):
        raise not_to_copy(original.uuid, IS_SAVED)
    else:
        written = _written(_parsed(domain.XMLDesc()))
    return Source(
        root=definition_of(domain).disk_path,
        boot=domain.ID() if on else None,
        written=written,
        snapshots=frozenset(domain.snapshotListNames()),
    )


def is_on(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether the domain exists and has a QEMU process."""
    domain = _domain(connect, uuid, owner)
    return domain is not None and bool(domain.isActive())


def begin(connect: Any, /, *, uuid: str, owner: str, boot: int, files: Mapping[str, str]) -> Began:
    """Start copying disks, given by target name, into new standalone files.

    The guest is thawed before this returns if its agent responds, and otherwise by `settle`. Raises
    CONFLICT if the guest has stopped or restarted since it was inspected.
    """
    domain = _running(connect, uuid, owner, boot)
    return _while_frozen(domain, lambda: domain.backupBegin(backup_xml(files), None, 0))


def checkpoint(
    connect: Any,
    /,
    *,
    owner: str,
    found: Survey,
    place: pull_job.Place,
    name: str,
    since: str,
    incremental: Collection[str],
    quiesce: bool,
) -> Began:
    """Take a checkpoint and export the disks with
    `blixard.hypervisor.libvirt.checkpoints.pull_job`, like `begin`.
    """
    domain = _running(connect, place.uuid, owner, place.boot)
    actions = pull_job.actions(found, name, since, incremental)
    try:
        _note(domain, ran=domain.state()[0] == libvirt.VIR_DOMAIN_RUNNING)
        pull_job.prepare(domain, found, place)
        began = _while_frozen(
            domain, lambda: ask_qemu(domain, "transaction", actions=actions), quiesce=quiesce
        )
        pull_job.serve(domain, found, incremental)
    except libvirt.libvirtError as error:
        if domain.isActive():
            raise
        raise went_off(place.uuid) from error
    return began


def _while_frozen(domain: Any, act: Callable[[], object], *, quiesce: bool = True) -> Began:
    """Freeze the guest's file systems, call only `act`, and thaw them."""
    frozen = bool(_noted(domain))
    freeze = quiesce and not frozen and _is_thawed(domain)
    _note(domain, frozen=frozen or freeze)
    thawed, started = True, time.monotonic()
    try:
        quiesced = freeze and _freeze(domain)
        problem = why_slow(time.monotonic() - started) if quiesced else ""
        act()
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
    # Windows releases writes after 10 s, and reports that only as a failure of the thaw.
    return Began(quiesced and thawed, thawed, problem)


def backup_xml(files: Mapping[str, str]) -> str:
    """Return the XML of a backup job for exactly these disks. No I/O."""
    root = Element("domainbackup", mode="push")
    disks = SubElement(root, "disks")
    for name, path in files.items():
        disk = SubElement(disks, "disk", name=name, backup="yes", type="file")
        SubElement(disk, "target", file=path)
        SubElement(disk, "driver", type="qcow2")
    return tostring(root, encoding="unicode")


def progress(connect: Any, /, *, uuid: str, owner: str, boot: int) -> tuple[int, int] | None:
    """Return the job's bytes done and total bytes; None once the copies are complete.

    Raises CONFLICT if the guest stopped or the job was aborted, and FAILED_PRECONDITION if the job
    failed.
    """
    domain = _running(connect, uuid, owner, boot)
    try:
        job = domain.jobStats()
        if job.get("operation") == libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP:
            return job.get("disk_processed", 0), job.get("disk_total", 0)
        job = domain.jobStats(libvirt.VIR_DOMAIN_JOB_STATS_COMPLETED)
    except libvirt.libvirtError:
        _running(connect, uuid, owner, boot)  # prefer the clearer error for a stopped guest
        raise
    is_backup = job.get("operation") == libvirt.VIR_DOMAIN_JOB_OPERATION_BACKUP
    if is_backup and job["type"] == libvirt.VIR_DOMAIN_JOB_COMPLETED:
        return None
    _running(connect, uuid, owner, boot)
    if is_backup and job["type"] == libvirt.VIR_DOMAIN_JOB_FAILED:
        why = job.get("errmsg", "no reason given")
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"QEMU could not copy the disks of domain {uuid}: {why}"
        )
    raise BlixardError(
        Code.CONFLICT, f"the job that copies the disks of domain {uuid} was aborted externally"
    )


def unsettled(connect: Any, /, *, owner: str, directory: Path) -> list[str]:
    """Return the UUIDs of managed domains that have a cleanup note or a scratch file.

    :param directory: the path of ``/var/lib/libvirt`` in this process.
    """
    found = []
    for domain in connect.listAllDomains():
        try:
            mark = mark_of(domain)
            if mark is None or mark.owner != owner:
                continue
            uuid = domain.UUIDString()
            if _noted(domain) is not None or any(pull_job.scratch_files(directory, uuid)):
                found.append(uuid)
        except libvirt.libvirtError as error:
            if not is_no_domain(error):
                raise
    return found


def settle(connect: Any, /, *, uuid: str, owner: str, end: bool, directory: Path) -> bool:
    """Thaw a guest that Blixard froze, and with `end` stop the job. Return whether it is thawed.

    Raises UNAVAILABLE if the job does not stop.
    """
    domain = _domain(connect, uuid, owner)
    if domain is None:
        return True
    frozen = noted = _noted(domain)
    try:
        if frozen:
            _thaw(domain)
            frozen = False
    except libvirt.libvirtError as error:
        _log.warning("failed to thaw the file systems of domain %s: %s", uuid, error)
    try:
        if end and noted is not None:
            _end_job(domain)
            pull_job.end(domain, pull_job.Place(uuid, domain.ID(), domain.name(), directory))
            # A full scratch file may have paused the guest. If the guest's own disk is full
            # instead, the guest pauses again.
            if _noted(domain, "ran") and domain.state() == _HALTED_BY_A_DISK:
                domain.resume()
            if not frozen:
                domain.setMetadata(_ELEMENT, None, None, NAMESPACE, _LIVE)
    except libvirt.libvirtError:
        if domain.isActive():
            raise
        frozen = False
    if end:
        with file_errors("removing a scratch file"):
            for file in pull_job.scratch_files(directory, uuid):
                file.unlink(missing_ok=True)
    return not frozen


def _domain(connect: Any, uuid: str, owner: str) -> Any:
    found = look_up(connect, uuid, owner)
    return None if found is None or found.mark is None else found.domain


def _running(connect: Any, uuid: str, owner: str, boot: int) -> Any:
    domain = _domain(connect, uuid, owner)
    if domain is None or domain.ID() != boot:
        raise BlixardError(
            Code.CONFLICT, f"domain {uuid} stopped while its disks were being copied"
        )
    return domain


def _written(root: Element, below: str = "") -> dict[str, str]:
    found = {}
    for disk in root.iterfind(f"{below}devices/disk"):
        source = disk.find("source")
        if source is not None and disk.find("readonly") is None:
            found[source.get("file", "")] = target(disk)
    return found


def _parsed(xml: str) -> Element:
    return fromstring(xml)  # noqa: S314 - trusted XML from libvirtd


def _notes(domain: Any) -> dict[str, str] | None:
    try:
        text = domain.metadata(_ELEMENT, NAMESPACE, _LIVE)
    except libvirt.libvirtError as error:
        if is_no_metadata(error) or is_wrong_state(error):
            return None
        raise
    return _parsed(text).attrib


def _noted(domain: Any, what: str = "frozen") -> bool | None:
    """Return a flag of the note ("frozen" or "ran"); None if there is no note."""
    notes = _notes(domain)
    return None if notes is None else notes.get(what) == "yes"


def _note(domain: Any, **news: bool) -> None:
    notes = (_notes(domain) or {}) | {
        flag: "yes" if value else "no" for flag, value in news.items()
    }
    text = tostring(Element("copy", notes), encoding="unicode")
    domain.setMetadata(_ELEMENT, text, "blixard-copy", NAMESPACE, _LIVE)


def _ask(domain: Any, command: str, seconds: int) -> str:
    reply: str = libvirt_qemu.qemuAgentCommand(domain, json.dumps({"execute": command}), seconds, 0)
    return reply


def _is_thawed(domain: Any) -> bool:
    """Return whether the agent reports "thawed". Another client's freeze is left to that client."""
    if domain.state()[0] != libvirt.VIR_DOMAIN_RUNNING:
        return False
    if agent_state(domain.XMLDesc()) != "connected":  # libvirtd would log an error each time
        return False
    try:
        return '"thawed"' in _ask(domain, "guest-fsfreeze-status", ANSWER_SECONDS)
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
        _ask(domain, "guest-fsfreeze-freeze", FREEZE_SECONDS)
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
    _ask(domain, "guest-fsfreeze-thaw", ANSWER_SECONDS)
    _note(domain, frozen=False)


def _has_our_job(domain: Any) -> bool:
    try:
        job = _parsed(domain.backupGetXMLDesc())
    except libvirt.libvirtError as error:
        if error.get_error_code() == libvirt.VIR_ERR_NO_DOMAIN_BACKUP:
            return False
        raise
    files = (element.get("file", "") for element in job.iterfind("disks/disk/target"))
    return any(file.endswith(f".qcow2{PARTIAL_SUFFIX}") for file in files)


def _end_job(domain: Any) -> None:
    """Abort Blixard's job and wait until libvirt has released and removed the job's files."""
    if domain.jobInfo()[0] == libvirt.VIR_DOMAIN_JOB_NONE or not _has_our_job(domain):
        return
    try:
        domain.abortJob()
    except libvirt.libvirtError as error:
        _log.info(
            "failed to abort the backup job of domain %s, which may have just finished: %s",
            domain.name(),
            error,
        )
    until = time.monotonic() + _END_SECONDS
    while _has_our_job(domain):
        if time.monotonic() > until:
            raise BlixardError(
                Code.UNAVAILABLE, f"timed out waiting for the backup job of {domain.name()} to stop"
            )
        time.sleep(_ASK_AGAIN_SECONDS)  # this dedicated connection receives no events
