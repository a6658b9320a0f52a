"""When the standby copies of a VM are renewed, and when the cluster hears of that. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET

from blixard.model.record import VmRecord
from blixard.model.standby import DAMAGED, FULL, StandbyRecord
from blixard.model.vm import VmState
from blixard.state.cluster import ClusterState
from blixard.state.disk_damage import known_damage
from blixard.state.image_sources import sources_of
from blixard.state.permits import why_busy

RETRY_SECONDS = (0.5, 2.0, 5.0, 15.0, 60.0)
"""How long to wait after the first failure, the second, and so on; an interval at most."""


def is_left_alone(state: ClusterState, vm: VmRecord) -> bool:
    """Whether its disks are not there yet, are about to go, or are on their way."""
    return (
        vm.deleting
        or vm.report.state is VmState.CREATING
        or vm.clone_of is not UNSET
        or vm.reverting_to is not None
        or bool(why_busy(state, vm))
    )


def shuts_down_first(state: ClusterState, vm: VmRecord) -> bool:
    """Whether the daemon shuts it down when its host goes down, to send what it writes last."""
    has_copy = any(one.is_whole for one in vm.kept_standbys)
    return has_copy and not vm.rest and not is_left_alone(state, vm)


def is_current(vm: VmRecord, one: StandbyRecord) -> bool:
    """Whether a copy has all there is, and will until somebody does something to the VM."""
    return bool(one.at_rest) and one.at_rest == vm.rest


def is_held_back(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> bool:
    """Whether a replica gets no renewal for now: it needs none, or must not get one, or cannot."""
    return is_current(vm, replica) or bool(known_damage(vm)) or lacks_image(state, vm, replica.node)


def error_after(replica: StandbyRecord, failure: str) -> str:
    """The error of a replica whose renewal has failed. Damage stays visible until the rebuild."""
    if replica.is_damaged and not failure.startswith((DAMAGED, FULL)):
        return f"{DAMAGED}, and is not rebuilt yet: {failure}"
    return failure


def lacks_image(state: ClusterState, vm: VmRecord, holder: str) -> bool:
    """Whether the holder is still to fetch what the root disk is built on."""
    return holder not in sources_of(state, vm.image_sha256)


def volumes_of(state: ClusterState, vm: VmRecord) -> tuple[str, ...]:
    """The UUIDs of those that a copy is to have, sorted."""
    volumes = (state.volumes.get(disk.volume) for disk in vm.spec.disks)
    return tuple(sorted(one.uuid for one in volumes if one is not None))


def occasion(vm: VmRecord) -> tuple[object, ...]:
    """Where this is another one, the copies are renewed without waiting for the interval."""
    return vm.permit_epoch, vm.rest, vm.power_generation, vm.disk_bytes, vm.spec.disks


def cannot_wait(said: Sequence[StandbyRecord], now: Sequence[StandbyRecord]) -> bool:
    """Whether there is more to tell than that copies are newer, or late."""

    def gist(one: StandbyRecord) -> tuple[object, ...]:
        return one.node, one.is_whole, one.epoch, one.at_rest, one.volumes

    return set(map(gist, said)) != set(map(gist, now))


def retry_seconds(failures: int) -> float:
    """How long to wait after so many in a row."""
    return RETRY_SECONDS[min(failures, len(RETRY_SECONDS)) - 1]
