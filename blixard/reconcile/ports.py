"""What the reconcile loop is handed by the daemon."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from blixard.aiokit.watermark import Watch
from blixard.model.command import Body
from blixard.model.record import Outcome, VmRecord
from blixard.reconcile.hands import Hands
from blixard.reconcile.image_copies import ImageCopies
from blixard.reconcile.volume_files import VolumeFiles
from blixard.standby.store import StandbyStore
from blixard.state.cluster import ClusterState
from blixard.vm.backend import Backend
from blixard.vm.layout import VmFiles
from blixard.vm.permit_files import PermitFiles

PLACES = 8
"""So many VMs and volumes are worked on at a time. What has begun goes to its end when the daemon
stops, and holds descriptors and processes until then; libvirt answers no more calls at once."""


@dataclass(frozen=True, kw_only=True)
class Ports:
    """Reading the state, watching it, proposing as this node, and this node's files. `read_index`
    returns when this node knows everything that was decided before it was called.

    `read_index` returns once the state has all that was acknowledged before.
    `user_data(record)` opens a VM's sealed user-data; it raises FAILED_PRECONDITION. Whoever makes,
    starts or removes something takes one of the `places`, and waits for nobody else meanwhile.
    `held` are the VMs whose start waits for others, after a boot of the host. `remarks` are what
    other loops have to say in the status of a VM, by its UUID. `before_off` are awaited with the
    UUID of a guest that has shut down, before the cluster is told so.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    files: Callable[[str], VmFiles]
    images: ImageCopies
    user_data: Callable[[VmRecord], str]
    backend: Backend
    volumes: VolumeFiles
    permits: PermitFiles
    standbys: StandbyStore
    places: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(PLACES))
    held: set[str] = field(default_factory=set)
    remarks: dict[str, str] = field(default_factory=dict)
    before_off: list[Callable[[str], Awaitable[None]]] = field(default_factory=list)
    hands: Hands = field(default_factory=Hands)
