"""The CPU baseline of several hosts, computed from the recorded capabilities of real hosts."""

from __future__ import annotations

from itertools import combinations

import pytest
from msgspec.structs import replace

from blixard.model.platform import GuestCpu
from blixard.scheduler.placement.cpu_baseline import EXCLUDED_FEATURES, common_cpu, common_machine
from tests.support.vm.cpus import cpu, machines

INTEL = ("nehalem", "haswell_without_tsx", "haswell_with_tsx", "cascade_lake")
AMD = ("zen", "zen2", "virtual")
V2 = {"cx16", "lahf_lm", "popcnt", "pni", "sse4.1", "sse4.2", "ssse3"}
V3 = V2 | {"avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave"}
"""The levels that distributions require: x86-64-v2 since 2022, and x86-64-v3 for the newest."""


def common(*names: str) -> GuestCpu:
    found = common_cpu("kvm", [cpu(name) for name in names])
    assert found is not None
    return found


@pytest.mark.parametrize(
    "names",
    [group for kind in (INTEL, AMD) for size in (1, 2, 3, 4) for group in combinations(kind, size)],
    ids="-".join,
)
def test_baseline_is_the_intersection_of_the_host_features(names: tuple[str, ...]) -> None:
    found = common(*names)
    hosts = [cpu(name) for name in names]
    shared = set.intersection(*(set(host.features) for host in hosts)) - EXCLUDED_FEATURES
    assert set(found.features) == shared
    # The model with its added and missing features yields exactly that set in libvirt.
    for host in hosts:
        if host.model == found.model:
            of_model = set(host.features) - set(host.added) | set(host.missing)
            assert of_model - set(found.missing) | set(found.added) == shared
    assert found == common(*reversed(names))


@pytest.mark.parametrize(
    ("names", "model", "missing"),
    [
        (("haswell_without_tsx", "haswell_with_tsx"), "Haswell-noTSX", ()),
        (("haswell_with_tsx",), "Haswell", ("hle", "rtm")),
        (("haswell_with_tsx", "cascade_lake"), "Haswell", ("hle", "rtm")),
        (("cascade_lake",), "Cascadelake-Server", ("hle", "mpx", "rtm")),
        (INTEL, "Nehalem", ()),
        (("zen", "zen2"), "EPYC", ("monitor", "sha-ni", "svm")),
    ],
)
def test_the_guest_has_the_model_of_the_oldest_host(
    names: tuple[str, ...], model: str, missing: tuple[str, ...]
) -> None:
    found = common(*names)
    assert found.model == model
    assert set(missing) <= set(found.missing)
    on_some_host = {feature for name in names for feature in cpu(name).features}
    assert set(found.missing) - set(missing) <= on_some_host - set(found.features)


def test_feature_that_only_qemus_model_has_is_disabled() -> None:
    """libvirt's Cascadelake-Server lacks pku, and QEMU's model of that name has the feature."""
    host = cpu("cascade_lake")
    lacking = replace(
        host, features=tuple(set(host.features) - {"pku"}), added=tuple(set(host.added) - {"pku"})
    )
    having = replace(host, features=(*lacking.features, "pku"), added=(*lacking.added, "pku"))
    found = common_cpu("kvm", [having, lacking])
    assert found is not None
    assert "pku" in found.missing


def test_model_unknown_to_one_libvirt_is_not_chosen() -> None:
    newer, older = cpu("zen2"), cpu("zen")
    older = replace(older, models=("EPYC",))
    found = common_cpu("kvm", [newer, replace(older, features=newer.features, missing=())])
    assert found is not None
    assert found.model == "EPYC"
    assert common_cpu("kvm", [older, replace(newer, models=("EPYC-Rome",))]) is None


def test_feature_on_which_libvirt_versions_disagree_is_listed_explicitly() -> None:
    """The newer libvirt no longer includes `monitor` in the model, and no host has the feature."""
    older = cpu("zen")
    newer = replace(older, missing=tuple(set(older.missing) - {"monitor"}))
    found = common_cpu("kvm", [newer, older])
    assert found is not None
    assert "monitor" in found.missing


def test_physical_address_width_is_the_minimum_of_all_hosts() -> None:
    hosts = [replace(cpu("zen2"), address_bits=bits) for bits in (48, 43, 52)]
    found = common_cpu("kvm", hosts)
    assert found is not None
    assert found.address_bits == 43


def test_emulated_baseline_of_debian_12_and_13_supports_x86_64_v3() -> None:
    hosts = [cpu("debian12"), cpu("debian13")]
    found = common_cpu("tcg", hosts)
    assert found is not None
    assert (found.accelerator, found.model) == ("tcg", "EPYC")
    assert set(found.features) >= V3
    assert "x2apic" not in found.features  # QEMU 7.2 does not emulate it


def test_emulated_baseline_of_debian_12_survives_the_upgrade_to_13() -> None:
    assert set(common("debian12").features) <= set(cpu("debian13").features)


def test_newest_common_machine_type_is_chosen() -> None:
    assert common_machine([machines("debian13")]) == "pc-q35-10.0"
    assert common_machine([machines("debian13"), machines("debian12")]) == "pc-q35-7.2"
    assert common_machine([("pc-q35-jammy", "pc-q35-6.2"), machines("debian12")]) == "pc-q35-6.2"
    assert common_machine([("pc-q35-jammy",), ("pc-q35-jammy",)]) == ""
    rhel = ("pc-q35-rhel9.6.0", "pc-q35-rhel10.0.0", "pc-q35-rhel10.2.0")
    assert common_machine([rhel, rhel[:2]]) == "pc-q35-rhel10.0.0"
    assert common_machine([rhel, machines("debian13")]) == ""
    assert common_machine([("pc-q35-6.2",), ("pc-q35-7.2",)]) == ""


@pytest.mark.parametrize(("name", "feature"), [("cascade_lake", "vmx"), ("zen2", "svm")])
def test_a_platform_has_no_nested_virtualization(name: str, feature: str) -> None:
    host = cpu(name)
    nested = replace(host, features=(*host.features, feature), added=(*host.added, feature))
    found = common_cpu("kvm", [nested])
    assert found is not None
    assert {feature, "npt", "nrip-save"}.isdisjoint({*found.features, *found.added})
