"""The way of a running guest from one host to another: what each end's backend does for it.

Who drives it keeps the order: `receive` at the target, `send` at the source; then the right to run
the VM moves, and only then the target lets the guest go on, by `start`. An arrival that is given up
goes by `undefine`. Why it is so: docs/decisions/052-how-a-vm-moves.md.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import TYPE_CHECKING, Protocol

import msgspec

from blixard.model.errors import BlixardError, Code

if TYPE_CHECKING:
    from blixard.vm.backend import Domain


UNRESPONSIVE = "process"
"""The `field` of errors about a guest whose process hangs."""


class Berth(msgspec.Struct, frozen=True, kw_only=True):
    """Where a guest finds at the target what its definition names by place.

    :param directory: its own; the files in it have the names that they had.
    :param base_path: the image that its root disk is built on.
    :param cdrom_path: the disc in its CD-ROM drive; '' for none.
    :param drivers_path: the same for its second drive.
    :param volumes: the file of each volume, by the volume's name.
    :param cards: what each of its network cards is on there, by the card's MAC: the kind of source,
        as in libvirt's XML, and the source's name.
    :param owner: whom the mark at its definition names there.
    :param direct_io: whether its disks can be opened past the page cache there.
    :param name: the domain's there, which may be a newer one than a running guest's here.
    :param live: whether it comes as a running guest, or as the files of one that is off.
    """

    name: str
    directory: str
    base_path: str
    owner: str
    cdrom_path: str = ""
    volumes: Mapping[str, str] = {}
    cards: Mapping[str, tuple[str, str]] = {}
    direct_io: bool = True
    live: bool = True
    drivers_path: str = ""


class Sockets(msgspec.Struct, frozen=True, kw_only=True):
    """Unix sockets of one migration, as absolute paths that are the same on both hosts.

    At the source something listens there that leads to the target: to its hypervisor's own socket
    (`control`), to what the receiving guest listens on (`disks`, `memory`), and to its backend,
    which takes in what no hypervisor moves (`files`).
    """

    control: str
    disks: str
    memory: str
    files: str


class Stage(StrEnum):
    """How far a guest that is sent has come."""

    STARTING = "starting"  # the target starts a process for it
    DISKS = "disks"
    MEMORY = "memory"
    SWITCHING = "switching"  # it stands still at the source


class Sent(msgspec.Struct, frozen=True, kw_only=True):
    """What was sent so far, of which total. `downtime_ms` is what the hypervisor expects the guest
    to stand still if it switched now; 0 where it does not know.
    """

    stage: Stage
    bytes_done: int = 0
    bytes_total: int = 0
    bytes_per_second: int = 0
    downtime_ms: int = 0


class Pace(msgspec.Struct, frozen=True, kw_only=True):
    """How a guest is sent.

    :param mib_per_second: 0: as fast as it goes.
    :param downtime_ms: how long it may stand still; 0: it does not switch now.
    :param longest_ms: how far the backend raises that, in steps, for a guest that writes faster
        than it is sent.
    """

    mib_per_second: int = 0
    downtime_ms: int = 300
    longest_ms: int = 10_000


class Migrating(Protocol):
    """What a backend does to move a running guest. Errors as in :class:`Backend`."""

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: Sockets,
        *,
        live: bool = True,
    ) -> Berth:
        """Make ready for the guest what a hypervisor does not bring along, and define nothing.

        That is its directory, new and empty disks of their exact sizes, the seed, the networks.
        What an earlier attempt has left, a guest that stands here paused included, is removed
        first: what an old disk holds would show through. Only a VM that may not run here is
        received; one that runs is left alone, with FAILED_PRECONDITION.

        :param domain: its root disk as large as the guest's is at the source.

        :param volume_bytes: the virtual size of each volume, by its name.
        :param live: False for a guest that is off: its disks come as they are.
        """
        ...

    async def send(
        self,
        uuid: str,
        berth: Berth,
        sockets: Sockets,
        *,
        pace: Pace,
        told: Callable[[Sent], None],
    ) -> bool:
        """Move a guest, one that is on or one that is off as its berth says: True when it is gone
        here, and complete there: paused, or off with its snapshots and the memory that was saved.
        Its files here stay.

        False where `stop_sending` has ended it, as does a caller that is cancelled. After that and
        after any error `recall` says where the guest is.

        :raises BlixardError: FAILED_PRECONDITION for a guest that cannot move live, UNAVAILABLE
            for what may work another time.
        """
        ...

    async def set_pace(self, uuid: str, pace: Pace) -> None:
        """Change the pace of a guest that is being sent. Ok where none is."""
        ...

    async def stop_sending(self, uuid: str) -> bool:
        """Have a guest that is being sent stay here. False where it is too late, or none is."""
        ...

    async def recall(self, uuid: str) -> bool:
        """After a `send` that failed, or that nobody saw the end of: whether the guest is here.

        Waits until the hypervisor is done with it, and lets a guest go on that the attempt has
        left paused. One that is off is here too. False: the target has the only copy.

        Nothing may lead to the target any more. Raises `unresponsive` for a paused guest whose
        process hangs: the hypervisor may still be about to give that guest up.
        """
        ...

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        """Whether a guest that was received is complete, and does not run yet.

        :param persist: also write to disk what so far exists only in the guest's memory: the UEFI
            variables. That delays the resume, because libvirt recompiles the AppArmor profile.
        """
        ...

    async def why_not_live(self, uuid: str) -> str:
        """Why a guest that is on cannot move while it runs, in words; '' where it can.

        Raises `unresponsive` for a guest whose process hangs, which cannot shut down either.
        """
        ...


def unresponsive(why: str) -> BlixardError:
    """The error for a guest whose process hangs; `why` says how that shows."""
    message = f"{why}: get the process running again, or stop the VM with --force"
    return BlixardError(Code.FAILED_PRECONDITION, message, field=UNRESPONSIVE)


def runs_here(uuid: str) -> BlixardError:
    """Why a guest is not received: whatever somebody thinks, it is no remnant."""
    return BlixardError(
        Code.FAILED_PRECONDITION, f"domain {uuid} runs on this host, and cannot be received"
    )
