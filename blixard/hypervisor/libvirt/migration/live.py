"""Makes the libvirt calls for a live migration.

If a function takes a ``virConnect``, it blocks and may raise libvirtError. For the design, see
docs/design/migration.md.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, TypeVar

import libvirt
import libvirt_qemu

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import (
    COMPRESSION,
    MigrationSockets,
    NativeEndpoint,
    TargetLayout,
    already_running_error,
    unresponsive_error,
)
from blixard.hypervisor.host.direct_io import has_data_checksums
from blixard.hypervisor.libvirt.checkpoints.activation import activate_disks
from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command
from blixard.hypervisor.libvirt.connection.errors import (
    RETRY_AFTER_SECONDS,
    is_no_domain,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.definitions import definition_xml, is_qemu_busy
from blixard.hypervisor.libvirt.domain.cpu_share import limit_on_vcpus_only
from blixard.hypervisor.libvirt.domain.lifecycle import UNDEFINE_KEEP_FILES
from blixard.hypervisor.libvirt.domain.lookup import find_managed, look_up, require_managed
from blixard.hypervisor.libvirt.domain.nvram import write_variables
from blixard.hypervisor.libvirt.domain.states import INCOMING_PAUSE_REASONS, domain_state
from blixard.hypervisor.libvirt.domain.unresponsive import unresponsive_reason
from blixard.hypervisor.libvirt.migration import limits as migration_limits
from blixard.hypervisor.libvirt.migration.progress import JobStats, QemuLimits, parse_job_stats
from blixard.hypervisor.libvirt.migration.xml import disks_to_copy, host_dependency, relocate_domain
from blixard.hypervisor.libvirt.xml.domain import parse_xml
from blixard.hypervisor.libvirt.xml.rbd import ConnectionLookup, with_connections
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

FLAGS = (
    libvirt.VIR_MIGRATE_LIVE
    | libvirt.VIR_MIGRATE_PEER2PEER
    | libvirt.VIR_MIGRATE_NON_SHARED_INC  # copy only the overlay; the target has the base image
    # Guest writes go to both hosts, so no disk backlog is left to send during the downtime.
    | libvirt.VIR_MIGRATE_NON_SHARED_SYNCHRONOUS_WRITES
    # The target resumes the guest only after the cluster has given it the right to run the VM.
    | libvirt.VIR_MIGRATE_PAUSED
    | libvirt.VIR_MIGRATE_PERSIST_DEST
    | libvirt.VIR_MIGRATE_UNDEFINE_SOURCE
    | libvirt.VIR_MIGRATE_ABORT_ON_ERROR
    | libvirt.VIR_MIGRATE_AUTO_CONVERGE
)

_COPY_DISKS = libvirt.VIR_MIGRATE_NON_SHARED_INC | libvirt.VIR_MIGRATE_NON_SHARED_SYNCHRONOUS_WRITES
_PAUSED_FOR_MIGRATION = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_MIGRATION)
_MIGRATED_AWAY = (libvirt.VIR_DOMAIN_SHUTOFF, libvirt.VIR_DOMAIN_SHUTOFF_MIGRATED)
_STILL_PAUSED_TEXT = "paused due to previous migration"
"""QEMU's error text for a guest that was already paused before a migration that failed."""
_NO_COMPRESSION_TEXT = "Unsupported compression method"
"""The error text of libvirt before 9.4, which does not know zstd."""
_SECURE = libvirt.VIR_DOMAIN_XML_SECURE


def migrate(
    connect: Any,
    limits: QemuLimits,
    /,
    *,
    uuid: str,
    owner: str,
    layout: TargetLayout,
    sockets: MigrationSockets,
    native: NativeEndpoint | None,
    find_connection: ConnectionLookup,
    disks_sent: bool = False,
) -> None:
    """Migrate a guest. Return when it is gone from this host and paused on the target.

    :param disks_sent: see `relocate_domain`.
    """
    domain = require_managed(connect, uuid, owner)
    with limit_on_vcpus_only(domain):
        _migrate(domain, limits, layout, sockets, native, find_connection, disks_sent=disks_sent)


def _migrate(
    domain: Any,
    limits: QemuLimits,
    layout: TargetLayout,
    sockets: MigrationSockets,
    native: NativeEndpoint | None,
    find_connection: ConnectionLookup,
    *,
    disks_sent: bool,
) -> None:
    uuid = domain.UUIDString()
    live = domain.XMLDesc(_SECURE | libvirt.VIR_DOMAIN_XML_MIGRATABLE)
    persistent = domain.XMLDesc(_SECURE | libvirt.VIR_DOMAIN_XML_INACTIVE)
    relocate = partial(relocate_domain, layout=layout, disks_sent=disks_sent)
    options, flags = data_path_options(sockets, native)
    parameters: dict[str, Any] = dict(options)
    flags |= FLAGS
    if (copied := disks_to_copy(live, is_exported=has_data_checksums)) is not None:
        # libvirt refuses a migration as unsafe unless libvirt recognizes the file system as shared.
        # Overriding that check is safe: the nodes have verified that they see the same storage
        # pool, and `disks_to_copy` has checked the cache mode.
        flags |= libvirt.VIR_MIGRATE_UNSAFE
        if copied:
            parameters[libvirt.VIR_MIGRATE_PARAM_MIGRATE_DISKS] = copied
        else:
            flags &= ~_COPY_DISKS
            del parameters[libvirt.VIR_MIGRATE_PARAM_DISKS_URI]
    parameters |= {
        libvirt.VIR_MIGRATE_PARAM_DEST_NAME: layout.name,
        libvirt.VIR_MIGRATE_PARAM_DEST_XML: with_connections(
            relocate(live, is_arriving=True), find_connection
        ),
        libvirt.VIR_MIGRATE_PARAM_PERSIST_XML: relocate(persistent),
    }
    migration_limits.apply(domain, limits)
    activate_disks(domain)
    target = f"qemu+unix:///system?socket={sockets.control}"
    try:
        domain.migrateToURI3(target, parameters, flags)
    except libvirt.libvirtError as error:
        if _NO_COMPRESSION_TEXT in str(error):  # the next attempt does not compress
            message = f"libvirt cannot compress the memory of domain {uuid}: {error}"
            raise BlixardError(Code.UNAVAILABLE, message) from error
        if _STILL_PAUSED_TEXT not in str(error):
            raise
        # QEMU still considers the guest paused by an earlier migration. Only a resume clears that
        # state, so resume the guest and pause it again immediately.
        domain.resume()
        domain.suspend()
        raise BlixardError(
            Code.UNAVAILABLE,
            f"domain {uuid} was still marked as paused by an earlier migration attempt: try again",
            retry_after=RETRY_AFTER_SECONDS,
        ) from error


def data_path_options(
    sockets: MigrationSockets, native: NativeEndpoint | None
) -> tuple[dict[str, str | int], int]:
    """Return the parameters and flags that tell QEMU where to send the disks and the memory."""
    if native is None:
        return {
            libvirt.VIR_MIGRATE_PARAM_URI: f"unix:{sockets.memory}",
            libvirt.VIR_MIGRATE_PARAM_DISKS_URI: f"unix:{sockets.disks}",
        }, 0
    host = f"[{native.address}]" if ":" in native.address else native.address
    parameters: dict[str, str | int] = {
        libvirt.VIR_MIGRATE_PARAM_URI: f"tcp://{host}:{native.memory_port}",
        # Do not use DISKS_PORT: libvirt never releases a port that is given that way, and refuses
        # the port for the next migration.
        libvirt.VIR_MIGRATE_PARAM_DISKS_URI: f"tcp://{host}:{native.disks_port}",
        libvirt.VIR_MIGRATE_PARAM_LISTEN_ADDRESS: native.address,
        libvirt.VIR_MIGRATE_PARAM_TLS_DESTINATION: native.server_name,
        libvirt.VIR_MIGRATE_PARAM_PARALLEL_CONNECTIONS: native.channels,
    }
    # Use multifd even for one channel. Otherwise the memory travels on the main connection, which
    # two threads of QEMU share, and a TLS key update after about 64 GB can crash QEMU.
    flags = libvirt.VIR_MIGRATE_TLS | libvirt.VIR_MIGRATE_PARALLEL
    if native.compressed_mib_per_second:
        parameters[libvirt.VIR_MIGRATE_PARAM_COMPRESSION] = COMPRESSION
        flags |= libvirt.VIR_MIGRATE_COMPRESSED
    return parameters, flags


def change_limits(connect: Any, /, *, uuid: str, limits: QemuLimits) -> None:
    """Change the limits of a running migration. Do nothing if the guest has left."""
    _query_if_present(lambda: migration_limits.apply(connect.lookupByUUIDString(uuid), limits))


def share_disk_rate(connect: Any, /, *, uuid: str, mib_per_second: int) -> None:
    """Divide the rate limit among the disks that are still being copied."""
    _query_if_present(
        lambda: migration_limits.divide_disk_rate(connect.lookupByUUIDString(uuid), mib_per_second)
    )


class JobStatus(NamedTuple):
    """A migration's statistics, the guest's memory size, and whether it is switching over."""

    statistics: JobStats
    memory_bytes: int
    in_switchover: bool


def query_job(connect: Any, /, *, uuid: str) -> JobStatus | None:
    """Return the migration's status; None if the guest is gone or libvirt rejects the query."""

    def query() -> JobStatus:
        domain = connect.lookupByUUIDString(uuid)
        stats = domain.jobStats()
        return JobStatus(
            parse_job_stats(stats), domain.maxMemory() * 1024, _is_in_switchover(domain)
        )

    return _query_if_present(query)


def abort(connect: Any, /, *, uuid: str) -> bool:
    """Abort the migration. Return False if it is too late or none is running."""
    return _query_if_present(lambda: connect.lookupByUUIDString(uuid).abortJob()) is not None


def finish_abort(connect: Any, /, *, uuid: str) -> None:
    """Unblock a QEMU that has missed an abort and would keep its guest paused forever.

    QEMU 7.2 misses an abort that arrives just as it pauses the guest for the switchover. QEMU then
    stays in the state "cancelling", but still waits for ``migrate-continue``, which this function
    sends. The command names "cancelling" as the expected state, and QEMU rejects the command in any
    other state. The command therefore cannot make a migration succeed.
    """
    command = json.dumps({"execute": "migrate-continue", "arguments": {"state": "cancelling"}})
    _query_if_present(
        lambda: libvirt_qemu.qemuMonitorCommand(connect.lookupByUUIDString(uuid), command, 0)
    )


def reclaim_guest(connect: Any, /, *, uuid: str, owner: str) -> bool | None:
    """Return whether the guest is still here after a failed migration; None if not yet known.

    libvirt normally resumes the guest after a failed migration. If libvirtd itself exited, the
    guest stays paused as if it were still migrating, and this function resumes the guest.
    """
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        return False
    try:
        if hang_reason := unresponsive_reason(domain):
            # libvirt removes a guest from the source only after the guest has paused and the target
            # has confirmed the migration. The caller has closed the tunnel that connects libvirtd
            # to the target, so no confirmation can arrive, and a guest that is still running will
            # stay here.
            if domain.state()[0] == libvirt.VIR_DOMAIN_RUNNING:
                return True
            raise unresponsive_error(hang_reason)
        if is_qemu_busy(domain):  # a job query would wait for the monitor
            return None
        if domain.isActive() and _has_outgoing_job(domain):
            domain.abortJob()
            return None
        state, reason = domain.state()
        if (state, reason) == _MIGRATED_AWAY:  # the migration finished, but the undefine did not
            domain.undefineFlags(UNDEFINE_KEEP_FILES)
            return False
        if _is_in_switchover(domain):
            domain.resume()
    except libvirt.libvirtError as error:
        if is_no_domain(error) or is_wrong_state(error):
            return None  # the state changed during these calls
        raise
    return True


def has_arrived(connect: Any, /, *, uuid: str, owner: str, persist: bool) -> bool:
    """Return whether an incoming guest is complete and not running.

    libvirt makes the domain persistent as the last step of a migration, so a persistent domain is
    complete. With `persist`, also write a paused guest's UEFI variables to their file, so that they
    are not lost if QEMU exits before the guest resumes.
    """
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        return False
    state, reason = domain.state()
    incoming = state == libvirt.VIR_DOMAIN_PAUSED and reason in INCOMING_PAUSE_REASONS
    running = domain_state(state, reason)[0] is DomainState.RUNNING
    if incoming or running or not domain.isPersistent():
        return False
    if persist and state == libvirt.VIR_DOMAIN_PAUSED:
        write_variables(domain)
    return True


def live_migration_blocker(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return why a guest cannot be live-migrated; '' if it can or if it is off."""
    domain = require_managed(connect, uuid, owner)
    if not domain.isActive():
        return ""
    return host_dependency(definition_xml(domain, live=True))


def guest_qemu_version(connect: Any, /, *, uuid: str, owner: str) -> int | None:
    """Return the major version of the guest's QEMU process; None if the guest is off."""
    domain = require_managed(connect, uuid, owner)
    return _query_if_present(lambda: int(qmp_command(domain, "query-version")["qemu"]["major"]))


def check_not_running(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Raise FAILED_PRECONDITION if the guest is running on this host."""
    existing = look_up(connect, uuid, owner)
    if existing is not None and domain_state(*existing.domain.state())[0] is DomainState.RUNNING:
        raise already_running_error(uuid)


def console_log(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return the path of the domain's console log; '' if it has none."""
    root = parse_xml(require_managed(connect, uuid, owner).XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    log = root.find("devices/serial/log")
    return "" if log is None else log.get("file", "")


def domain_name(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return the domain's name on this host."""
    return str(require_managed(connect, uuid, owner).name())


def _has_outgoing_job(domain: Any) -> bool:
    """Return whether the domain has an outgoing migration job."""
    stats = domain.jobStats()
    outgoing = libvirt.VIR_DOMAIN_JOB_OPERATION_MIGRATION_OUT
    return bool(stats["type"] != libvirt.VIR_DOMAIN_JOB_NONE and stats.get("operation") == outgoing)


def _is_in_switchover(domain: Any) -> bool:
    return bool(domain.state() == list(_PAUSED_FOR_MIGRATION))


def _query_if_present(query: Callable[[], T]) -> T | None:
    """Return the result of `query`; None if the guest has just left or has no job."""
    with suppress_errors(is_no_domain, is_wrong_state):
        return query()
    return None
