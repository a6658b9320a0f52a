"""The platform (CPU baseline) of new VMs, and the nodes to which a running guest can migrate."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError
from blixard.model.hardware import NicModel
from blixard.model.host_cpu import HostOffer, RunningCpu
from blixard.model.image import ImageFormat
from blixard.model.platform import NO_BOOT_ROM, Platform, PlatformWish
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import NodeRecord, VmRecord, VmReport
from blixard.model.vm import VmSpec
from blixard.reconcile.vm.domain import guest_platform
from blixard.scheduler.placement import platform as platforms
from blixard.scheduler.placement.filters import check_new_vm
from blixard.scheduler.placement.guest_cpu import guest_cpu_on
from blixard.state.cluster import ClusterState
from tests.support.vm.cpus import cpu, machines


def node(
    name: str, cpu_name: str, *, accelerator: str = "kvm", debian: str = "debian12"
) -> NodeRecord:
    offer = HostOffer(machines=machines(debian), cpu=cpu(cpu_name))
    return NodeRecord(name=name, accelerator=accelerator, offer=offer)


def with_offer(record: NodeRecord, name: str = "c", **changes: Any) -> NodeRecord:
    """Return a copy of the node with a changed offer."""
    assert record.offer
    return replace(record, name=name, offer=replace(record.offer, **changes))


def cluster(*nodes: NodeRecord, **tables: Any) -> ClusterState:
    return ClusterState(
        level=FEATURE_LEVEL, nodes=HashTrieMap({node.name: node for node in nodes}), **tables
    )


def vm(platform: int = 0, machine: str = "pc-q35-7.2") -> VmRecord:
    """Return a running VM that was started with the platform in its record."""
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
NEW_ONLY = platforms.newest_common_platform(cluster(NEW))
assert BOTH is not None
assert NEW_ONLY is not None
TABLE = {1: BOTH, 2: replace(NEW_ONLY, number=2)}


def test_newest_platform_is_common_to_all_nodes() -> None:
    assert (BOTH.number, BOTH.machine) == (1, "pc-q35-7.2")
    assert [cpu.model for cpu in BOTH.cpus] == ["Haswell-noTSX"]
    assert (NEW_ONLY.machine, NEW_ONLY.cpus[0].model) == ("pc-q35-10.0", "Cascadelake-Server")


def test_each_kind_of_node_has_its_own_cpu() -> None:
    state = cluster(OLD, node("c", "zen"), node("d", "debian12", accelerator="tcg"), NEW)
    found = platforms.newest_common_platform(state)
    assert found is not None
    assert [(*cpu.kind, cpu.model) for cpu in found.cpus] == [
        ("kvm", "AMD", "EPYC"),
        ("kvm", "Intel", "Haswell-noTSX"),
        ("tcg", "AMD", "EPYC"),
    ]
    assert guest_cpu_on(found, NEW) == found.cpus[1]


def test_vms_get_no_platform_until_all_nodes_have_reported() -> None:
    unreported = NodeRecord(name="c")
    assert platforms.platform_for_new_vm(cluster(OLD, unreported), OLD) == (UNSET, None)
    assert "have not been reported yet by c" in platforms.no_platform_reason(
        cluster(OLD, unreported)
    )


def test_first_vm_sets_the_platform_and_it_is_never_raised_automatically() -> None:
    number, first = platforms.platform_for_new_vm(cluster(OLD), OLD)
    assert first is not None
    assert number == first.number == 1
    # The old host has been removed, and the new host supports more.
    later = cluster(NEW, platforms=HashTrieMap({1: first}))
    assert platforms.platform_for_new_vm(later, NEW) == (1, None)


def test_older_node_that_joined_later_creates_vms_without_a_platform() -> None:
    state = cluster(OLD, NEW, platforms=HashTrieMap({2: TABLE[2]}))
    assert platforms.platform_for_new_vm(state, OLD) == (UNSET, None)
    assert "does not support machine type pc-q35-10.0" in platforms.platform_blocker(TABLE[2], OLD)
    upgraded = with_offer(OLD, machines=NEW.machines)
    assert "CPU lacks 3dnowprefetch, adx, amd-ssbd, arat and " in platforms.platform_blocker(
        TABLE[2], upgraded
    )


def test_vm_changes_its_platform_on_request() -> None:
    state = cluster(OLD, NEW, platforms=HashTrieMap({1: BOTH}))
    requested = platforms.requested_platform
    assert requested(state, vm(), None) is UNSET
    assert requested(state, vm(), PlatformWish.CURRENT) == 1
    assert requested(state, vm(1), PlatformWish.CURRENT) is UNSET
    assert requested(state, vm(1), PlatformWish.HOST) == 0
    assert requested(state, vm(), PlatformWish.HOST) is UNSET
    for impossible in (cluster(OLD), cluster(OLD, platforms=HashTrieMap(TABLE))):
        with pytest.raises(BlixardError) as caught:
            requested(impossible, vm(), PlatformWish.CURRENT)
        assert caught.value.field == "platform"


def test_guest_with_a_platform_migrates_to_every_node_that_supports_it() -> None:
    assert platforms.live_migration_blocker(vm(1), OLD, NEW, TABLE) == ""
    assert platforms.live_migration_blocker(vm(1), NEW, OLD, TABLE) == ""


def test_guest_with_a_newer_machine_type_cannot_migrate_to_an_older_qemu() -> None:
    blocker = platforms.live_migration_blocker(vm(2, "pc-q35-10.0"), NEW, OLD, TABLE)
    assert blocker.startswith("machine: QEMU on a does not support machine type pc-q35-10.0")
    assert "--offline" not in blocker  # the VM could not start there either
    assert "pc-q35-10.0" in platforms.start_blocker(vm(2), OLD, TABLE)
    # A VM without a platform uses the host's machine type at its next start.
    blocker = platforms.live_migration_blocker(vm(0, "pc-q35-10.0"), NEW, OLD, TABLE)
    assert blocker.startswith("machine:")
    assert "--offline" in blocker
    assert platforms.start_blocker(vm(), OLD, TABLE) == ""


def test_guest_with_the_host_cpu_migrates_only_to_an_identical_cpu() -> None:
    twin = replace(OLD, name="c")
    assert platforms.live_migration_blocker(vm(), OLD, twin, {}) == ""
    stepping = with_offer(twin, cpu=replace(cpu("haswell_without_tsx"), signature="6/63/3"))
    for target in (NEW, stepping):
        blocker = platforms.live_migration_blocker(vm(), OLD, target, {})
        assert blocker.startswith("cpu: web1 uses its host's CPU")
        assert "--offline" in blocker


def test_migration_checks_use_the_platform_that_the_guest_booted_with() -> None:
    """The VM's platform has changed, but the guest has not been restarted."""
    waiting = replace(vm(1), report=VmReport(machine="pc-q35-7.2"))
    assert platforms.live_migration_blocker(waiting, OLD, NEW, TABLE).startswith("cpu: ")
    reverted = replace(vm(0), report=VmReport(machine="pc-q35-7.2", platform=1))
    assert platforms.live_migration_blocker(reverted, OLD, NEW, TABLE) == ""


def test_guest_on_a_host_below_its_platform_can_leave_that_host() -> None:
    """The host has lost a CPU feature through an update."""
    assert NEW.cpu
    features = tuple(set(NEW.cpu.features) - {"avx512f"})
    downgraded = with_offer(NEW, "b", cpu=replace(NEW.cpu, features=features))
    newer = replace(NEW, name="c")
    started = vm(2, "pc-q35-10.0")
    assert platforms.live_migration_blocker(started, NEW, newer, TABLE) == ""
    assert platforms.live_migration_blocker(started, downgraded, newer, TABLE) == ""
    blocker = platforms.live_migration_blocker(started, newer, downgraded, TABLE)
    assert blocker.startswith("cpu: b cannot run web1")
    assert "avx512f" in blocker
    assert "platform --raise, then blixard vm update web1 --platform current" in blocker


@pytest.mark.parametrize(
    ("target", "field"),
    [
        (node("c", "zen"), "cpu"),
        (node("c", "debian12", accelerator="tcg"), "accelerator"),
        (replace(OLD, name="c", offer=UNSET), "cpu"),
    ],
)
def test_guests_stay_among_nodes_of_one_kind(target: NodeRecord, field: str) -> None:
    found = platforms.newest_common_platform(
        cluster(OLD, node("z", "zen"), node("t", "debian12", accelerator="tcg"))
    )
    assert isinstance(found, Platform)
    blocker = platforms.live_migration_blocker(vm(1), OLD, target, {1: found})
    assert blocker.startswith(f"{field}: ")


def test_only_new_platforms_drop_the_boot_rom() -> None:
    first = platforms.newest_common_platform(cluster(OLD))
    assert first is not None
    before = replace(first, nic_boot_rom=UNSET)  # as in an old record
    after = platforms.newest_common_platform(cluster(OLD, platforms=HashTrieMap({1: before})))
    assert after is not None
    assert after.nic_boot_rom == NO_BOOT_ROM
    assert not platforms.is_same_hardware(before, after)
    assert platforms.is_same_hardware(after, replace(after, number=3, created_at_ms=5))
    state = cluster(OLD, platforms=HashTrieMap({1: before, 2: after}))
    guests = [guest_platform(vm(number), state, "a") for number in (1, 2)]
    assert [guest and guest.nic_boot_roms for guest in guests] == [True, False]


def test_vm_with_a_cpu_model_starts_only_on_nodes_that_support_the_model() -> None:
    named = replace(vm(1), spec=VmSpec(name="web1", cpu_model="Nehalem"))
    assert platforms.start_blocker(named, with_offer(OLD, cpu_models=("Nehalem",)), TABLE) == ""
    assert "CPU model Nehalem" in platforms.start_blocker(named, OLD, TABLE)


def test_live_migration_checks_the_cpu_model_that_the_guest_started_with() -> None:
    def blocker(model: str, platform: int, target: NodeRecord) -> str:
        record = vm(platform)
        record = replace(record, report=replace(record.report, cpu_model=model))
        return platforms.live_migration_blocker(record, OLD, target, TABLE)

    for platform in (0, 1):
        assert blocker("Nehalem", platform, with_offer(NEW, cpu_models=("Nehalem",))) == ""
        assert "started with CPU model Nehalem" in blocker("Nehalem", platform, NEW)
        assert blocker("host", platform, with_offer(OLD)) == ""
        assert "--cpu-model ''" in blocker("host", platform, NEW)


def test_vm_is_kept_off_a_node_that_lacks_its_network_card() -> None:
    lacking = with_offer(OLD, missing_nic_models=("vmxnet3",))
    imported = replace(vm(1), spec=VmSpec(name="web1", nic_model=NicModel.VMXNET3))
    assert not platforms.start_blocker(vm(1), lacking, TABLE)
    assert not platforms.start_blocker(imported, OLD, TABLE)
    assert "vmxnet3" in platforms.live_migration_blocker(imported, OLD, lacking, TABLE)
    with pytest.raises(BlixardError, match="QEMU on c does not support the network card vmxnet3"):
        check_new_vm(cluster(lacking), imported, "c")
    restored, warnings = platforms.without_unavailable_models(cluster(lacking), imported.spec)
    assert (restored.nic_model, len(warnings)) == (NicModel.E1000E, 1)


@pytest.mark.parametrize("size", [{"vcpus": 2}, {"vcpus": 1, "max_vcpus": 2}])
def test_a_socket_with_cores_does_not_migrate_between_qemu_7_and_10(size: dict[str, Any]) -> None:
    def blocker(source: NodeRecord, target: NodeRecord, **spec: Any) -> str:
        record = replace(vm(1), spec=VmSpec(name="web1", **spec))
        return platforms.live_migration_blocker(record, source, target, TABLE)

    for source, target in ((OLD, NEW), (NEW, OLD)):
        assert blocker(source, target, hyperv=True, **size) == (
            "cpu: web1 has hyperv and several vCPUs, and libvirt cannot migrate such a guest "
            "between QEMU 7 and QEMU 10: use --offline"
        )
        assert blocker(source, with_offer(source), hyperv=True, **size) == ""
        assert blocker(source, target, hyperv=True, vcpus=1) == ""
        assert blocker(source, target, **size) == ""


def test_no_new_baseline_is_advised_for_the_features_of_a_socket_with_cores() -> None:
    assert NEW.cpu
    source = with_offer(NEW, cpu=replace(NEW.cpu, features=(*NEW.cpu.features, "cmp_legacy")))
    report = replace(vm(1).report, cpu=RunningCpu(added=("cmp_legacy",)))
    record = replace(vm(1), spec=VmSpec(name="web1", hyperv=True, vcpus=2), report=report)
    assert platforms.live_migration_blocker(record, source, OLD, TABLE).endswith(
        "between QEMU 7 and QEMU 10: use --offline"
    )


def test_plan_uses_the_qemu_of_the_guest_on_an_upgraded_host() -> None:
    cores = replace(vm(1), spec=VmSpec(name="web1", hyperv=True, vcpus=2))
    for record in (cores, vm()):
        assert platforms.live_migration_blocker(record, NEW, NEW, TABLE, guest_qemu=10) == ""
        assert "QEMU 7" in platforms.live_migration_blocker(record, NEW, NEW, TABLE, guest_qemu=7)
    assert platforms.live_migration_blocker(cores, NEW, OLD, TABLE, guest_qemu=7) == ""
