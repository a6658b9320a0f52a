"""Defines the backend calls for the source and the target of a migration.

The caller keeps this order: `receive` on the target, `send` on the source, transfer of the run
permit (the exclusive right to run the VM), and only then `start` on the target to resume the guest.
`undefine` removes an abandoned incoming guest. See docs/design/migration.md
for the reasons.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import Protocol

import msgspec

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.contract.domain import Domain
from blixard.hypervisor.contract.qemu import QemuSurvey
from blixard.model.errors import BlixardError, Code

UNRESPONSIVE_FIELD = "process"
"""The `field` of errors about a guest whose process hangs."""
COMPRESSION = "zstd"
"""The algorithm for compressed memory, under libvirt's name."""
MIXED_POOLS = "it has snapshots, and only some of its disks are on shared pools"
"""Why a live migration is refused if a guest has snapshots and mixes shared and local disks."""


class TargetLayout(msgspec.Struct, frozen=True, kw_only=True):
    """The host-specific paths and networks that a guest's definition must use on the target.

    :param directory: the domain's directory. The files in it keep their names.
    :param base_path: the base image of the root disk.
    :param cdrom_path: the media in the CD-ROM drive; '' for none.
    :param drivers_path: the media in the second CD-ROM drive; '' for none.
    :param volumes: the file of each volume, by volume name.
    :param cards: the source type (as in libvirt's XML) and source name of each NIC, by MAC address.
    :param owner: the owner to record in the domain's metadata, which identifies the backend that
        manages the domain.
    :param buffered_disks: the paths of the disks that must be opened without O_DIRECT.
    :param name: the domain's name on the target. The name on the source differs if the VM was
        renamed while its guest was running.
    :param live: True for a live migration, False for an offline migration.
    :param since: '' if the target starts with empty disks. Otherwise the target starts with a
        replica of the disks, and `since` names the checkpoint (point in time) of that replica. See
        `blixard.hypervisor.contract.changes`.
    :param accepts_snapshots: always true. Without it, a source of version 0.19.0 does not migrate a
        running guest that has snapshots.
    :param root_path: the root disk, if it is in a storage pool.
    :param base_format: the format of the base image.
    """

    name: str
    directory: str
    base_path: str
    base_format: str
    owner: str
    cdrom_path: str = ""
    volumes: Mapping[str, str] = {}
    cards: Mapping[str, tuple[str, str]] = {}
    live: bool = True
    drivers_path: str = ""
    since: str = ""
    accepts_snapshots: bool = True
    root_path: str = ""
    buffered_disks: tuple[str, ...] = ()
    cpu_placement: CpuPlacement = CpuPlacement()


class MigrationSockets(msgspec.Struct, frozen=True, kw_only=True):
    """The Unix sockets of one migration, as absolute paths that are the same on both hosts.

    On the source, a tunnel listens on each socket and forwards to the target: `control` to the
    hypervisor's socket, `disks` and `memory` to the incoming guest's process, and `files` to the
    backend, which receives the files that the hypervisor does not migrate.
    """

    control: str
    disks: str
    memory: str
    files: str


class NativeEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """Where the source's QEMU connects if the disks and the memory use QEMU's native TLS.

    The certificates must already be installed on both hosts: see
    `blixard.hypervisor.contract.native_tls`.

    :param address: the IP address on which the target's QEMU listens.
    :param server_name: the name in the target's certificate.
    :param channels: the number of multifd connections for the memory. Multifd is always used.
    :param compressed_mib_per_second: 0 to send the memory uncompressed. Otherwise the memory is
        compressed with `COMPRESSION`, and the switchover assumes this rate of uncompressed memory.
    """

    address: str
    disks_port: int
    memory_port: int
    server_name: str
    channels: int = 1
    compressed_mib_per_second: int = 0


class MigrationStage(StrEnum):
    """The current phase of an outgoing migration."""

    STARTING = "starting"  # the target is starting the guest's process
    DISKS = "disks"
    MEMORY = "memory"
    SWITCHING = "switching"  # the guest is paused on the source


class MigrationProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of an outgoing migration.

    `downtime_ms` is the hypervisor's estimate of the downtime for a switchover now; 0 if unknown.
    """

    stage: MigrationStage
    bytes_done: int = 0
    bytes_total: int = 0
    bytes_per_second: int = 0
    downtime_ms: int = 0


class MigrationLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The bandwidth and downtime limits of a migration.

    :param mib_per_second: the bandwidth limit; 0 for unlimited.
    :param downtime_ms: the allowed downtime; 0 postpones the switchover.
    :param longest_ms: the ceiling to which the backend gradually raises the allowed downtime if the
        guest dirties memory faster than it is sent.
    """

    mib_per_second: int = 0
    downtime_ms: int = 300
    longest_ms: int = 10_000


class MigrationBackend(Protocol):
    """The migration part of :class:`Backend`, whose rules on errors apply here too."""

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: MigrationSockets,
        *,
        live: bool = True,
    ) -> TargetLayout:
        """On the target, create what the hypervisor does not migrate, without defining the domain.

        This creates the directory, empty disks of the exact sizes, the cloud-init seed and the
        networks. Leftovers of an earlier attempt, including a paused guest, are removed first. If
        an old disk were reused, the guest would see old data in the blocks that the migration does
        not write. Disks on shared storage are neither changed nor sent.

        Do not call this method on the host that has the VM's run permit, because the VM's disks
        would be removed as leftovers. If the guest is running on this host, the method changes
        nothing and raises FAILED_PRECONDITION.

        :param domain: its root disk must have the same size as on the source.
        :param volume_bytes: the virtual size of each volume, by name.
        :param live: False for an offline migration, which copies the disk files unchanged.
        """

    async def send(
        self,
        uuid: str,
        layout: TargetLayout,
        sockets: MigrationSockets,
        *,
        limits: MigrationLimits,
        on_progress: Callable[[MigrationProgress], None],
        native: NativeEndpoint | None = None,
        on_left: Callable[[], None] = lambda: None,
    ) -> bool:
        """Migrate a guest, live or offline as `layout` specifies. The source's files are kept.

        Returns True when the guest is gone from this host and complete on the target, with its
        snapshots. After a live migration, the guest is paused there. After an offline migration,
        the guest is off and keeps any saved memory.

        After the live migration of a guest with snapshots, call `restore_snapshots` on the host
        that has the guest. If the migration failed and that host is the source, call
        `merge_changes` first.

        Returns False if `abort_migration` aborted the migration. Cancelling the caller also aborts
        it. After an abort or any error, use `reclaim_guest` to find out where the guest is.

        :param native: where QEMU sends the disks and the memory of a live migration directly. If
            None, they go through `sockets`.
        :param on_left: may be called once during a live migration, as soon as the guest is complete
            on the target and can never run here again. The guest has then left, even if `send`
            fails afterwards. In that case a stopped domain can remain on this host.
        :raises BlixardError: FAILED_PRECONDITION if the guest cannot be live-migrated, UNAVAILABLE
            for retryable failures.
        """

    async def set_migration_limits(self, uuid: str, limits: MigrationLimits) -> None:
        """Change the limits of an outgoing migration, if one is running."""

    async def abort_migration(self, uuid: str) -> bool:
        """Abort an outgoing migration. Return False if it is too late or none is running."""

    async def reclaim_guest(self, uuid: str) -> bool:
        """Return whether the guest is still here after a `send` that failed or was interrupted.

        Waits until the hypervisor has finished the job, and resumes a guest that the attempt left
        paused. A stopped domain also counts as here. False means that only the target has the
        guest.

        The tunnel to the target must already be closed. Raises `unresponsive_error` if the guest is
        paused and its process hangs. The answer is then unknown, because the hypervisor may still
        complete the migration and remove the guest from this host.
        """

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        """Return whether an incoming guest is complete and not yet running.

        :param persist: also write the UEFI variables to disk. Until then, they exist only in the
            guest's memory. Writing them delays the resume, because libvirt recompiles the AppArmor
            profile.
        """

    async def live_migration_blocker(self, uuid: str) -> str:
        """Return why an active guest cannot be live-migrated; '' if it can.

        If the guest's process hangs, raises `unresponsive_error` instead of returning a reason. An
        offline migration is no alternative then, because the guest cannot be shut down.
        """

    async def guest_vhost_features(self, uuid: str) -> int:
        """Return the mask of the `blixard.model.vhost.KERNEL_FEATURES` that the guest uses now.

        Raises `unresponsive_error` if the guest's process hangs.
        """

    async def survey_qemu(self) -> QemuSurvey:
        """Find the host's guests that run in an outdated QEMU, without contacting any guest."""

    async def guest_qemu_version(self, uuid: str) -> int | None:
        """Return the major version of the guest's QEMU process; None if the guest is off.

        After an upgrade of the host, a running guest's version is older than the installed version.
        Raises `unresponsive_error` if the guest's process hangs.
        """


def unresponsive_error(reason: str) -> BlixardError:
    """Return the error for a guest whose process hangs. `reason` describes the symptom."""
    message = f"{reason}: get the QEMU process running again, or stop the VM with --force"
    return BlixardError(Code.FAILED_PRECONDITION, message, field=UNRESPONSIVE_FIELD)


def already_running_error(uuid: str) -> BlixardError:
    """Return the error for an incoming migration of a guest that already runs on this host."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"cannot receive a migration of domain {uuid}: the domain is already running on this host",
    )
