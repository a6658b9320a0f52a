"""Which platform new VMs get, and where a running guest can go."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.command import FEATURE_LEVEL, INTEGRITY_LEVEL, PLATFORM_LEVEL
from blixard.model.errors import BlixardError
from blixard.model.host_cpu import HostOffer
from blixard.model.image import ImageFormat
from blixard.model.platform import NO_BOOT_ROM, Platform, PlatformWish
from blixard.model.record import NodeRecord, VmRecord, VmReport
from blixard.model.vm import VmSpec
from blixard.reconcile.vm.domain import guest_platform
from blixard.scheduler.placement import platform as platforms
from blixard.state.cluster import ClusterState
from tests.support.vm.cpus import cpu, machines


def node(name: str, of: str, *, on: str = "kvm", debian: str = "debian12") -> NodeRecord:
    offer = HostOffer(machines=machines(debian), cpu=cpu(of))
    return NodeRecord(name=name, accelerator=on, offer=offer)


def other(record: NodeRecord, name: str = "c", **changes: Any) -> NodeRecord:
    """A node that offers something else."""
    assert record.offer
    return replace(record, name=name, offer=replace(record.offer, **changes))


def cluster(*nodes: NodeRecord, level: int = FEATURE_LEVEL, **tables: Any) -> ClusterState:
    return ClusterState(level=level, nodes=HashTrieMap({one.name: one for one in nodes}), **tables)


def vm(platform: int = 0, machine: str = "pc-q35-7.2") -> VmRecord:
    """One that is on, and was started with what its record says."""
    return VmRecord(
        name="web1",
        uuid="u",
        spec=VmSpec(name="web1"),
        node="a",
        image="i:1",
        image_sha256="",
        image_format=ImageFormat.RAW,
        disk_bytes=0,
        platform=platform or UNSET,
        report=VmReport(machine=machine or UNSET, platform=platform or UNSET),
    )


OLD, NEW = node("a", "haswell_without_tsx"), node("b", "cascade_lake", debian="debian13")
BOTH = platforms.newest_common_platform(cluster(OLD, NEW))
NEW_ALONE = platforms.newest_common_platform(cluster(NEW))
assert BOTH is not None
assert NEW_ALONE is not None
TABLE = {1: BOTH, 2: replace(NEW_ALONE, number=2)}


def test_the_newest_platform_is_what_all_members_have() -> None:
    assert (BOTH.number, BOTH.machine) == (1, "pc-q35-7.2")
    assert [one.model for one in BOTH.cpus] == ["Haswell-noTSX"]
    assert (NEW_ALONE.machine, NEW_ALONE.cpus[0].model) == ("pc-q35-10.0", "Cascadelake-Server")


def test_each_kind_of_node_has_its_own_cpu() -> None:
    state = cluster(OLD, node("c", "zen"), node("d", "debian12", on="tcg"), NEW)
    found = platforms.newest_common_platform(state)
    assert found is not None
    assert [(*one.kind, one.model) for one in found.cpus] == [
        ("kvm", "AMD", "EPYC"),
        ("kvm", "Intel", "Haswell-noTSX"),
        ("tcg", "AMD", "EPYC"),
    ]
    assert platforms.guest_cpu_on(found, NEW) == found.cpus[1]


def test_until_all_members_have_spoken_vms_are_made_as_before() -> None:
    silent = NodeRecord(name="c")
    assert platforms.platform_for_new_vm(cluster(OLD, silent), OLD) == (UNSET, None)
    assert "c did not say yet" in platforms.no_platform_reason(cluster(OLD, silent))
    older = cluster(OLD, level=PLATFORM_LEVEL - 1)
    assert platforms.platform_for_new_vm(older, OLD) == (UNSET, None)
    assert "not all members" in platforms.no_platform_reason(older)


def test_the_first_vm_sets_the_platform_and_nothing_raises_it() -> None:
    number, first = platforms.platform_for_new_vm(cluster(OLD), OLD)
    assert first is not None
    assert number == first.number == 1
    # The old host is gone meanwhile, and the new one could give more.
    later = cluster(NEW, platforms=HashTrieMap({1: first}))
    assert platforms.platform_for_new_vm(later, NEW) == (1, None)


def test_an_older_node_that_joined_later_makes_vms_as_before() -> None:
    state = cluster(OLD, NEW, platforms=HashTrieMap({2: TABLE[2]}))
    assert platforms.platform_for_new_vm(state, OLD) == (UNSET, None)
    assert "no machine type pc-q35-10.0" in platforms.platform_blocker(TABLE[2], OLD)
    upgraded = other(OLD, machines=NEW.machines)
    assert "has no 3dnowprefetch, adx, amd-ssbd, arat and " in platforms.platform_blocker(
        TABLE[2], upgraded
    )


def test_a_platform_is_taken_up_on_demand() -> None:
    state = cluster(OLD, NEW, platforms=HashTrieMap({1: BOTH}))
    wished = platforms.requested_platform
    assert wished(state, vm(), None) is UNSET
    assert wished(state, vm(), PlatformWish.CURRENT) == 1
    assert wished(state, vm(1), PlatformWish.CURRENT) is UNSET
    assert wished(state, vm(1), PlatformWish.HOST) == 0
    assert wished(state, vm(), PlatformWish.HOST) is UNSET
    for impossible in (cluster(OLD), cluster(OLD, platforms=HashTrieMap(TABLE))):
        with pytest.raises(BlixardError) as caught:
            wished(impossible, vm(), PlatformWish.CURRENT)
        assert caught.value.field == "platform"


def test_a_guest_of_a_platform_goes_to_each_node_that_can_give_it() -> None:
    assert platforms.live_migration_blocker(vm(1), OLD, NEW, TABLE) == ""
    assert platforms.live_migration_blocker(vm(1), NEW, OLD, TABLE) == ""


def test_a_guest_of_a_newer_machine_does_not_go_back_to_an_older_qemu() -> None:
    why = platforms.live_migration_blocker(vm(2, "pc-q35-10.0"), NEW, OLD, TABLE)
    assert why.startswith("machine: QEMU of a has no machine type pc-q35-10.0")
    assert "--offline" not in why  # it could not start there either
    assert "pc-q35-10.0" in platforms.start_blocker(vm(2), OLD, TABLE)
    # One of before takes what it finds at its next start.
    why = platforms.live_migration_blocker(vm(0, "pc-q35-10.0"), NEW, OLD, TABLE)
    assert why.startswith("machine:")
    assert "--offline" in why
    assert platforms.start_blocker(vm(), OLD, TABLE) == ""


def test_a_guest_with_the_cpu_of_its_host_goes_to_an_equal_one_alone() -> None:
    twin = replace(OLD, name="c")
    assert platforms.live_migration_blocker(vm(), OLD, twin, {}) == ""
    stepping = other(twin, cpu=replace(cpu("haswell_without_tsx"), signature="6/63/3"))
    for target in (NEW, stepping):
        why = platforms.live_migration_blocker(vm(), OLD, target, {})
        assert why.startswith("cpu: web1 has the CPU of its host")
        assert "--offline" in why


def test_what_counts_is_what_the_guest_was_started_with() -> None:
    """It has another platform since, and was not restarted."""
    waiting = replace(vm(1), report=VmReport(machine="pc-q35-7.2"))
    assert platforms.live_migration_blocker(waiting, OLD, NEW, TABLE).startswith("cpu: ")
    back = replace(vm(0), report=VmReport(machine="pc-q35-7.2", platform=1))
    assert platforms.live_migration_blocker(back, OLD, NEW, TABLE) == ""


def test_a_guest_that_found_less_than_its_platform_moves_like_one_of_before() -> None:
    """Its host has lost a feature by an update since."""
    assert NEW.cpu
    features = tuple(set(NEW.cpu.features) - {"avx512f"})
    lost = other(NEW, "b", cpu=replace(NEW.cpu, features=features))
    newer = replace(NEW, name="c")
    started = vm(2, "pc-q35-10.0")
    assert platforms.live_migration_blocker(started, NEW, newer, TABLE) == ""
    assert platforms.live_migration_blocker(started, lost, newer, TABLE).startswith("cpu: ")
    why = platforms.live_migration_blocker(started, newer, lost, TABLE)
    assert why.startswith("cpu: b cannot run web1")
    assert "avx512f" in why


@pytest.mark.parametrize(
    ("target", "field"),
    [
        (node("c", "zen"), "cpu"),
        (node("c", "debian12", on="tcg"), "accelerator"),
        (replace(OLD, name="c", offer=UNSET), "cpu"),
    ],
)
def test_guests_stay_among_nodes_of_one_kind(target: NodeRecord, field: str) -> None:
    found = platforms.newest_common_platform(
        cluster(OLD, node("z", "zen"), node("t", "debian12", on="tcg"))
    )
    assert isinstance(found, Platform)
    why = platforms.live_migration_blocker(vm(1), OLD, target, {1: found})
    assert why.startswith(f"{field}: ")


def test_only_new_platforms_drop_the_boot_rom_and_only_once_all_nodes_can() -> None:
    before = platforms.newest_common_platform(cluster(OLD, level=INTEGRITY_LEVEL - 1))
    assert before is not None
    assert before.nic_boot_rom is UNSET  # a node of version 0.10.0 could not read the field
    after = platforms.newest_common_platform(cluster(OLD, platforms=HashTrieMap({1: before})))
    assert after is not None
    assert after.nic_boot_rom == NO_BOOT_ROM
    assert not platforms.is_same_hardware(before, after)
    assert platforms.is_same_hardware(after, replace(after, number=3, created_at_ms=5))
    state = cluster(OLD, platforms=HashTrieMap({1: before, 2: after}))
    guests = [guest_platform(vm(number), state, "a") for number in (1, 2)]
    assert [guest and guest.nic_boot_roms for guest in guests] == [True, False]
