"""Observes the host and its domains. Every function blocks and may raise libvirtError."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import libvirt
import structlog

from blixard.hypervisor.contract.backend import ACTIVE_STATES, DomainState, Observation
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.host import streaming_disk
from blixard.hypervisor.host.layout import VmFiles, is_in_pool
from blixard.hypervisor.libvirt.connection.errors import (
    is_connection_lost,
    is_no_domain,
    suppress_errors,
)
from blixard.hypervisor.libvirt.definitions import DefinitionCache, definition_xml, is_qemu_busy
from blixard.hypervisor.libvirt.domain.lookup import find_managed, require_managed
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal
from blixard.hypervisor.libvirt.domain.states import (
    INCOMING_PAUSE_REASONS,
    disk_error_reason,
    domain_state,
)
from blixard.hypervisor.libvirt.networks.nics import Addresses, guest_addresses
from blixard.hypervisor.libvirt.xml.domain import Definition, agent_state
from blixard.model.errors import BlixardError

# Where the system libvirtd's QEMU driver keeps its pid files. libvirt has no call for the pid.
RUNTIME_DIRECTORY = Path("/run/libvirt/qemu")

_PAUSED_BY_DISK_ERROR = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_IOERROR)

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class HostInfo(NamedTuple):
    """The host's resources and versions. Versions are packed as libvirt returns them."""

    cpus: int
    memory_mib: int
    hypervisor_version: int
    library_version: int


def host_info(connect: Any) -> HostInfo:
    """Return the host's online CPUs, total memory and versions.

    virNodeGetMemoryStats (KiB) matches /proc/meminfo. virNodeInfo sums the NUMA nodes instead, and
    can report only a quarter of the memory on a virtual host that brings memory online lazily.
    """
    cpus = connect.getInfo()[2]
    memory = connect.getMemoryStats(libvirt.VIR_NODE_MEMORY_STATS_ALL_CELLS)
    return HostInfo(
        cpus,
        memory[libvirt.VIR_NODE_MEMORY_STATS_TOTAL] // 1024,
        connect.getVersion(),
        connect.getLibVersion(),
    )


def observe(
    connect: Any, /, *, uuid: str, owner: str, definitions: DefinitionCache
) -> Observation | None:
    """Return the domain's observed state; None if it does not exist or is not managed.

    Never waits for the guest. Details that cannot be read are omitted, and the state is still
    returned.
    """
    domain = find_managed(connect, uuid, owner)
    if domain is None:
        return None
    with suppress_errors(is_no_domain):
        return _observe(domain, definitions)
    return None


def is_agent_connected(connect: Any, /, *, uuid: str, owner: str) -> bool:
    """Return whether the guest agent's channel is open, without contacting the guest.

    Raises UNAVAILABLE if the guest's QEMU does not respond.
    """
    return (
        agent_state(definition_xml(require_managed(connect, uuid, owner), live=True)) == "connected"
    )


def _observe(domain: Any, definitions: DefinitionCache) -> Observation | None:
    libvirt_state = tuple(domain.state())
    state, reason = domain_state(*libvirt_state)
    active = state in ACTIVE_STATES
    definition = definitions.read(domain, live=False)
    if definition is None:
        return None
    # The live definition has the NICs of the current boot, which a later define does not change.
    live = definitions.read(domain, live=True) if active else None
    # A guest that was undefined while running has no persistent definition: report revision 0.
    revision = definition.revision if domain.isPersistent() else 0
    saved = not active and is_saved(domain)
    is_streaming = _is_streaming(definition)
    keeps_name = not active and (
        saved
        or is_streaming  # the path of the image's NBD socket contains the domain's name
        or _query_optional(domain, "snapshots", lambda: _has_snapshots_or_checkpoints(domain), True)
    )
    pid = qemu_pid_by_name(definition.name, definition.uuid) if active else None
    is_sigstopped = pid is not None and is_stopped_by_signal(pid)
    if state is DomainState.RUNNING and is_sigstopped:
        state, reason = DomainState.PAUSED, "its process is stopped (SIGSTOP)"
    elif state is DomainState.PAUSED and not is_sigstopped:
        reason = _query_optional(domain, "disk errors", lambda: _disk_errors(domain), "") or reason
    addresses = (
        Addresses()
        if live is None
        else _query_optional(
            domain, "addresses", lambda: guest_addresses(domain, live), Addresses()
        )
    )
    return Observation(
        uuid=definition.uuid,
        name=definition.name,
        state=state,
        reason=reason,
        revision=revision,
        addresses=addresses.all,
        pid=pid,
        disk_bytes=None if _is_in_pool(definition) else disk_size(definition),
        running_revision=None if live is None else live.revision,
        boot_revision=None if live is None else live.boot_revision or None,
        changed=definition.changed,
        macs=_macs(definition, live),
        volumes=(live or definition).volumes,
        vcpus=None if live is None else live.vcpus,
        memory_mib=None if live is None else live.memory_kib // 1024,
        max_memory_mib=None if live is None else live.max_memory_kib // 1024,
        reverting=definition.reverting,
        saved=saved,
        keeps_name=keeps_name,
        machine="" if live is None else live.machine,
        platform=0 if live is None else live.platform,
        cpu_model="" if live is None else live.cpu_model,
        cpu=None if live is None else live.cpu,
        leased=addresses.leased,
        other_accelerator=definitions.has_other_accelerator(definition),
        streaming=is_streaming,
        layout=definition.layout,
        has_disk_error=libvirt_state == _PAUSED_BY_DISK_ERROR,
    )


def _is_in_pool(definition: Definition) -> bool:
    """Return whether the root disk is in a storage pool.

    An observation must not access such a disk, because the pool's mount may hang.
    """
    return is_in_pool(definition.disk_path)


def _is_streaming(definition: Definition) -> bool:
    is_in_pool = _is_in_pool(definition)
    directory = Path(definition.directory) if is_in_pool else Path(definition.disk_path).parent
    try:
        return bool(definition.disk_path) and streaming_disk.is_streaming(VmFiles(directory))
    except OSError:
        return False  # the problem is reported when the disk is used


def _has_snapshots_or_checkpoints(domain: Any) -> bool:
    """Return whether the domain has snapshots or libvirt checkpoints, which block a rename."""
    return bool(domain.snapshotNum() or domain.listAllCheckpoints())


def _macs(*definitions: Definition | None) -> tuple[str, ...]:
    present = (definition for definition in definitions if definition is not None)
    return tuple(sorted({nic.mac for definition in present for nic in definition.nics}))


def disk_size(definition: Definition) -> int | None:
    """Return the root disk's virtual size; None if the file is missing or not an image.

    The size is read from the file, which is current even for a running guest: QEMU updates the
    header before it reports a resize as complete.
    """
    try:
        header = read_header(Path(definition.disk_path)) if definition.disk_path else None
    except (BlixardError, OSError):
        return None  # the problem is reported when the disk is used
    return None if header is None else header.size_bytes


def _disk_errors(domain: Any) -> str:
    """Describe the guest's disk errors, which requires a query to QEMU.

    A guest that is still migrating to this host is skipped: libvirt would block the query for 30 s,
    and the guest cannot have had errors yet.
    """
    state, reason = domain.state()
    if (state == libvirt.VIR_DOMAIN_PAUSED and reason in INCOMING_PAUSE_REASONS) or is_qemu_busy(
        domain
    ):
        return ""
    return disk_error_reason(domain.diskErrors())


def _query_optional(domain: Any, description: str, query: Callable[[], T], default: T) -> T:
    """Return an optional detail about a domain, or `default` if libvirt fails to report it.

    For example, the domain has just stopped, its network is gone, or a file is unreadable.
    """
    try:
        return query()
    except libvirt.libvirtError as error:
        if is_no_domain(error) or is_connection_lost(error):
            raise
        _log.info(
            "failed to query the %s of domain %s from libvirt: %s",
            description,
            domain.name(),
            error,
        )
        return default


def qemu_pid_by_name(name: str, uuid: str) -> int | None:
    """Return the pid of a domain's QEMU process, from libvirt's pid file; None if unknown."""
    try:
        pid = int((RUNTIME_DIRECTORY / f"{name}.pid").read_text())
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
    except (OSError, ValueError):
        return None  # the process just exited, or this libvirt keeps the file elsewhere
    # A pid file can outlive its process, and the pid can then be reused.
    return pid if uuid.encode() in command else None
