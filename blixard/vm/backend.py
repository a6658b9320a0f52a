"""The contract between a node and whatever runs its guests.

Values are frozen and say everything a backend needs: a backend never asks another layer.
Every backend passes the suite in ``tests/vm/test_backend_contract.py``; what it promises
beyond a method's own docstring is stated once, on :class:`Backend`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from enum import StrEnum
from typing import Protocol

import msgspec

from blixard.model.hardware import DiskBus, GuestClock, NicModel
from blixard.model.host_cpu import HostOffer
from blixard.model.image import ImageFormat
from blixard.model.platform import GuestCpu
from blixard.model.vm import USER_NETWORK, Firmware, Graphics
from blixard.vm.adopting import Adopting
from blixard.vm.agent import GuestAgents
from blixard.vm.checkpoints import Checkpoints
from blixard.vm.display import Displays
from blixard.vm.migrating import Migrating
from blixard.vm.original import Original
from blixard.vm.snapshots import SnapshotBackend
from blixard.vm.volumes import Volumes

Proceed = Callable[[int, int], Awaitable[bool]]
"""Told the bytes done and the bytes in all of a long work; False ends it, and undoes it."""


class DomainState(StrEnum):
    """What a domain is doing now, as the hypervisor reports it."""

    RUNNING = "running"
    PAUSED = "paused"  # vCPUs halted, memory kept: by request, or by a disk error
    STOPPING = "stopping"  # the guest has powered off, its process is going away
    STOPPED = "stopped"
    FAILED = "failed"  # off, and not because the guest or an operator wanted it
    UNKNOWN = "unknown"


ON = (DomainState.RUNNING, DomainState.PAUSED, DomainState.STOPPING)
"""States in which a guest has a process."""


class Accelerator(StrEnum):
    """What executes guest instructions."""

    KVM = "kvm"
    TCG = "tcg"


class Nic(msgspec.Struct, frozen=True, kw_only=True):
    """One network card.

    :param mac: unicast MAC address, lower-case, colon-separated.
    :param network: a name of :class:`blixard.vm.network_table.NetworkTable`; ``user`` is QEMU's
        user-mode network, in which the guest reaches out and nothing reaches in.
    :param address: on ``nat``, the one that DHCP gives to the guest; '' leaves it to that. One
        that is not for guests there counts as ''.
    """

    mac: str
    network: str = USER_NETWORK
    address: str = ""
    model: NicModel = NicModel.VIRTIO


class Overlay(msgspec.Struct, frozen=True, kw_only=True):
    """The root disk: a qcow2 file holding what differs from a read-only base image.

    :param path: absolute path of the overlay, inside the domain's directory.
    :param base_path: absolute path of the base image; never written.
    :param base_format: ``raw`` or ``qcow2``; stated, never probed from the content.
    :param size_bytes: virtual size; at least the base's, a multiple of 512.
    :param must_exist: where the file is missing, defining fails with CONFLICT and makes no new one.
    """

    path: str
    base_path: str
    base_format: str
    size_bytes: int
    must_exist: bool = False


class Seed(msgspec.Struct, frozen=True, kw_only=True):
    """A cloud-init NoCloud data source, handed to the guest as an ISO 9660 disk.

    :param path: absolute path of the ISO, inside the domain's directory.
    :param hostname: ``local-hostname`` of the meta-data.
    :param instance_id: a new one makes cloud-init treat the next boot as a first boot.
    :param user_data: text of ``user-data``; may hold secrets.
    :param network_config: text of ``network-config``; empty leaves the file out.
    """

    path: str
    hostname: str
    instance_id: str
    user_data: str
    network_config: str = ""


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A volume as a further disk, writable unless said otherwise.

    :param name: the volume's; the guest sees its first 20 characters as the disk's serial.
    :param path: absolute path of its file, outside the domain's directory.
    """

    name: str
    path: str
    read_only: bool = False


class Cdrom(msgspec.Struct, frozen=True, kw_only=True):
    """A disc: the absolute path of a raw image, which is never written."""

    path: str


class GuestPlatform(msgspec.Struct, frozen=True, kw_only=True):
    """What a guest sees wherever it runs: a machine type with its version, and a CPU.

    :param number: the platform's, which :class:`Observation` returns.
    :param cpu: None for the host's own.
    :param nic_boot_roms: whether network cards have a boot ROM.
    """

    number: int
    machine: str
    cpu: GuestCpu | None
    nic_boot_roms: bool = True


class Domain(msgspec.Struct, frozen=True, kw_only=True):
    """Everything needed to run one VM on this host.

    :param uuid: canonical lower-case UUID; the key of every other call.
    :param directory: absolute path holding the overlay, the seed, the console log and the
        firmware's variables, and nothing that must outlive the domain: undefine removes it whole.
    :param revision: the spec revision this was made from; :class:`Observation` returns it.
    :param max_vcpus: how many CPUs update() can bring it to; 0 where it has what it has.
    :param max_memory_mib: the same for its memory.
    :param disks: in the order in which the guest gets them.
    :param cdrom: the disc in the CD-ROM drive, which every domain has; None: no disc.
    :param platform: None for the host's CPU and its newest machine type.
    :param drivers: the disc in a second drive, which only a domain with such a disc has.
    """

    uuid: str
    name: str
    vcpus: int
    memory_mib: int
    overlay: Overlay
    seed: Seed | None
    nics: tuple[Nic, ...]
    console_log: str
    directory: str
    revision: int
    firmware: Firmware = Firmware.BIOS
    graphics: Graphics = Graphics.NONE
    max_vcpus: int = 0
    max_memory_mib: int = 0
    disks: tuple[Disk, ...] = ()
    cdrom: Cdrom | None = None
    platform: GuestPlatform | None = None
    disk_bus: DiskBus = DiskBus.VIRTIO
    clock: GuestClock = GuestClock.UTC
    tpm: bool = False
    secure_boot: bool = False
    hyperv: bool = False
    drivers: Cdrom | None = None


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """What one look at a domain found.

    :param reason: why it is in that state, for a person; empty when there is nothing to say.
    :param revision: the revision of the persistent definition, which a running guest takes up
        at its next boot.
    :param running_revision: the revision that the running guest has as far as it can change
        while it runs: that of its boot, or of the last update() since; None while it is off.
    :param boot_revision: the revision that the running guest was started from; None while it is
        off, or where nobody knows.
    :param changed: what of the persistent definition somebody else has changed since define(),
        in words: ``memory``, ``vcpus``, ``disks``, ``cards``.
    :param addresses: the guest's own IP addresses; empty while it is off.
    :param pid: identity of the current boot: differs after every start, None while off.
    :param disk_bytes: virtual size of the root disk; None if it cannot be told.
    :param agent_connected: an agent in the guest has opened its channel; it may hang all the
        same. ``addresses`` are what it told last, where it told any.
    :param macs: of its cards, those of the definition and those of the running guest.
    :param vcpus: how many CPUs the running guest has; None while it is off.
    :param memory_mib: memory that the running guest really has: a guest that is given another
        size takes its time, and one without a balloon driver never follows. None while it is off.
    :param max_memory_mib: the limit that it was started with; None while it is off.
    :param reverting: the order that revert_note() left at the definition; 0 without one.
    :param saved: it is off, and its next start goes on with a memory that somebody saved.
    :param keeps_name: it is off, and the hypervisor gives it no other name as things are.
    :param machine: the running guest's machine type; '' while it is off.
    :param platform: the number of the platform that it was started with; 0 for none.
    :param leased: what DHCP has given to cards of the running guest on ``nat``, by MAC.
    :param other_accelerator: the persistent definition is not for the backend's accelerator.
    """

    uuid: str
    name: str
    state: DomainState
    reason: str
    revision: int
    addresses: tuple[str, ...] = ()
    pid: int | None = None
    disk_bytes: int | None = None
    running_revision: int | None = None
    boot_revision: int | None = None
    changed: tuple[str, ...] = ()
    agent_connected: bool = False
    macs: tuple[str, ...] = ()
    vcpus: int | None = None
    memory_mib: int | None = None
    max_memory_mib: int | None = None
    reverting: int = 0
    saved: bool = False
    keeps_name: bool = False
    machine: str = ""
    platform: int = 0
    leased: Mapping[str, str] = {}
    other_accelerator: bool = False


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """Look again: at one domain, or at all of them when ``resync`` is set (uuid is then "").

    Level-triggered: several changes may arrive as one event, and the state to act on is the
    one :meth:`Backend.observe` returns, not one the event carries.
    """

    uuid: str
    resync: bool = False


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What the host offers: logical CPUs, physical memory in MiB, and who runs the guests.

    :param offer: the machine types and the CPU that guests can have; None where the hypervisor
        does not tell.

    :param nat_subnet: the IPv4 network behind ``nat``: that of guests that are on it already, or
        the one that is made for the next.
    :param mtus: the largest packet in bytes of each configured network whose bridge is there.
    """

    cpus: int
    memory_mib: int
    accelerator: Accelerator
    hypervisor: str
    library: str
    offer: HostOffer | None = None
    nat_subnet: str = ""
    mtus: Mapping[str, int] = {}


class ConsoleStream(Protocol):
    """An open serial console. Reading and writing may go on side by side; close it at the end.

    A reader that is slow does not hold the guest up: what it could not take is left out, with a
    line that says so. The console's log gets everything, whoever reads here.
    """

    async def read(self) -> bytes:
        """What the guest prints next; b'' when the guest is off or the console is closed."""
        ...

    async def write(self, data: bytes) -> None:
        """Type. Returns when there is room for more.

        Raises FAILED_PRECONDITION where the console has ended, UNAVAILABLE where nobody answers.
        """
        ...

    async def close(self) -> None:
        """Hang up; the guest does not notice. Ends :meth:`read`. Harmless when repeated."""
        ...


class Backend(
    GuestAgents, Displays, SnapshotBackend, Volumes, Adopting, Migrating, Checkpoints, Protocol
):
    """Runs guests on one host.

    Each call may be repeated, calls for one domain are carried out one after the other, and a
    call whose caller is cancelled still reaches its end, so that nothing is left half-made.
    Only domains this backend defined are reported or touched.

    Every method raises BlixardError: UNAVAILABLE when the hypervisor does not answer (after
    which the outcome is unknown), NOT_FOUND for an unknown uuid where the method needs the
    domain, INVALID_ARGUMENT for a value no backend accepts.
    """

    @property
    def name(self) -> str:
        """The backend's name in configuration and metrics."""
        ...

    async def open(self) -> None:
        """Connect. Raises UNAVAILABLE if that fails now; open() may then be called again."""
        ...

    async def close(self) -> None:
        """Disconnect; guests keep running. Ends :meth:`events`."""
        ...

    async def facts(self) -> HostFacts:
        """What this host offers."""
        ...

    async def define(self, domain: Domain) -> None:
        """Make the directory, overlay and seed where missing, and the persistent definition.

        A changed definition of a running guest applies at its next boot. An existing overlay
        is kept as it is; grow_disk() makes one longer that is too short. A domain that is there
        keeps its name, which rename() changes. A first define that fails leaves nothing behind,
        except with UNAVAILABLE: the outcome is then unknown, and define() or undefine()
        finishes it.

        Raises ALREADY_EXISTS if another domain has the name or the uuid, FAILED_PRECONDITION
        if an existing overlay has another base or is longer, or the base image is not usable,
        RESOURCE_EXHAUSTED when the disk is full; and as start() for the firmware.
        """
        ...

    async def update(self, domain: Domain) -> None:
        """Bring a running guest to its definition, which define() has set, as far as a guest can
        change while it runs; the rest waits for its next boot. Ok when off.

        What is wanted and there already is left alone, so that a call that was cut off is simply
        made again. Raises FAILED_PRECONDITION for what the guest does not let go of or take up,
        UNAVAILABLE while it may yet let go, RESOURCE_EXHAUSTED when the host lacks something.
        """
        ...

    async def start(self, uuid: str) -> None:
        """Boot the guest, or resume a paused one; nothing to do when it runs.

        Raises RESOURCE_EXHAUSTED when the host lacks the memory, FAILED_PRECONDITION with field
        ``firmware`` when it does not have that.
        """
        ...

    async def shutdown(self, uuid: str) -> None:
        """Press the power button and return; the guest may ignore it. Ok when off.

        A paused guest would not hear it and is resumed first.
        """
        ...

    async def destroy(self, uuid: str) -> None:
        """Take the power away. Ok when off."""
        ...

    async def pause(self, uuid: str) -> None:
        """Halt the guest, which keeps its memory. Ok when off or paused."""
        ...

    async def resume(self, uuid: str) -> None:
        """Let a paused guest go on. Ok when off or running."""
        ...

    async def reset(self, uuid: str) -> None:
        """Press the reset button: the guest boots anew in its process, with the definition that
        it runs on. A paused guest goes on from its boot. Ok when off.
        """
        ...

    async def grow_disk(self, uuid: str, size_bytes: int) -> None:
        """Make the root disk `size_bytes` long, a multiple of 512; a running guest sees it at
        once. Ok when it is that long or longer. A crash leaves the old size or the new one.

        Raises RESOURCE_EXHAUSTED when the disk is full.
        """
        ...

    async def undefine(self, uuid: str, directory: str) -> None:
        """Force off, remove the definition, then the directory. Ok if any of it is missing.

        Raises FAILED_PRECONDITION if the definition names another directory.
        """
        ...

    async def observe(self, uuid: str) -> Observation | None:
        """The domain as it is now; None if there is no such domain of ours."""
        ...

    async def observe_all(self) -> tuple[Observation, ...]:
        """All domains of ours, ordered by uuid."""
        ...

    async def console(self, uuid: str, *, force: bool = False) -> ConsoleStream:
        """The serial console of a domain that is on; output from now on.

        ``force`` ends the stream that somebody else has open. Raises FAILED_PRECONDITION where
        the domain is off, and without ``force`` where its console is open already.
        """
        ...

    async def copy_disk(self, domain: Domain, source: str, proceed: Proceed) -> bool:
        """Make the root disk of `domain`, which is not defined yet, a copy of that of `source`.

        `source` is the uuid of a domain that is off, on the same base; it is not started and
        its disk not grown meanwhile. `proceed` is asked several times a second; that it said
        False, and nothing of the copy is left, is what False says. A caller that is cancelled
        lets it say False. Ok if the copy is there.

        Raises FAILED_PRECONDITION if the source is not there, is on or saved, has another base or
        a longer disk; CONFLICT if its disk was written meanwhile; RESOURCE_EXHAUSTED when the disk
        is full.
        """
        ...

    async def clone_disks(self, domain: Domain, original: Original, proceed: Proceed) -> bool:
        """As copy_disk, with volumes, and of a domain in any state or of one of its snapshots.

        The copies are of one moment, hold no snapshots, and are all there or none. A guest that
        runs goes on; its agent, where one answers, freezes its file systems for that moment.
        Whatever ends the call, the guest is thawed, at the latest by the next backend that opens.

        Raises as copy_disk, but not for a domain that is on; FAILED_PRECONDITION for a snapshot
        that is not there, CONFLICT where the guest went off meanwhile: it can be tried again.
        """
        ...

    async def export_disk(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None:
        """Write the root disk of a domain that is off, its base included, to an empty file.

        Returns the format of the image that is written, None where `proceed` said False. The
        domain is not started meanwhile. A caller that is cancelled lets it say False.

        Raises FAILED_PRECONDITION if the domain is not there, is on or saved, RESOURCE_EXHAUSTED
        when the disk is full.
        """
        ...

    async def rename(self, uuid: str, name: str) -> None:
        """Give a domain that is off another name. Nothing is done to one that is on: its name
        waits until it is off. Ok if it has that name.

        Raises ALREADY_EXISTS if another domain has it.
        """
        ...

    async def name_guests(self, names: Mapping[str, str]) -> None:
        """Have the name server on ``nat`` give these names, by IPv4 address, and no others of ours.

        Nothing is done while no guest has needed that network: it is said again when one runs.
        """
        ...

    def events(self) -> AsyncIterator[Event]:
        """Changes from open() on, until close(). One consumer."""
        ...
