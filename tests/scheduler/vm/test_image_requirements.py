"""A new VM is compared with the requirements of its image, on the CPUs of real hosts."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.config.image_catalog import BUILT_IN
from blixard.model.errors import BlixardError
from blixard.model.image import CPU_LEVEL_KEY, MIN_MEMORY_KEY
from blixard.model.replicated.commands import CreateVm
from blixard.model.replicated.records import EMPTY_BASE
from blixard.model.vm import DesiredState, VmSpec
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm, VmPlan
from blixard.state.tables.vms import with_nodes
from tests.scheduler.placement.test_platform import cluster, node, with_offer

METADATA = {entry.reference: entry.metadata for entry in BUILT_IN}
MODELS = ("Haswell-noTSX", "Nehalem-IBRS", "qemu64")


def plan(metadata: dict[str, str], cpus: str, *, restored: bool = False, **fields: Any) -> VmPlan:
    """Plan a VM in a cluster whose nodes are named after their CPUs."""
    names = tuple(cpus.split())
    nodes = [
        replace(with_offer(node(name, name), name, cpu_models=MODELS), cpus=4, memory_mib=8192)
        for name in names
    ]
    image = replace(
        EMPTY_BASE, name="os", version="1", sha256="a" * 64, holders=names, metadata=metadata
    )
    fields |= {"image": image.key, "nics": (), "disk_mib": 1}
    desired = DesiredVm(
        spec=VmSpec(name="web1", **fields),
        given=frozenset(fields),
        state=DesiredState.STOPPED,
        has_saved_spec=restored,
    )
    state = cluster(*nodes, images=HashTrieMap({image.key: image}))
    return plan_vm(with_nodes(state, state.nodes), desired)


@pytest.mark.parametrize(
    ("image", "cpus", "model", "cause"),
    [
        ("alma:10", "nehalem", "", "x86-64-v3 CPU, and node nehalem lacks abm, avx"),
        ("alma:10", "nehalem", "host", "node nehalem lacks"),
        ("rocky:10", "nehalem cascade_lake", "", "CPU baseline lacks .* model to host"),
        ("rocky:10", "cascade_lake", "Nehalem-IBRS", "Nehalem-IBRS is older"),
        ("rocky:9", "cascade_lake", "qemu64", "x86-64-v2 CPU, and CPU model qemu64"),
    ],
)
def test_an_old_cpu_is_refused_except_for_a_restore(
    image: str, cpus: str, model: str, cause: str
) -> None:
    with pytest.raises(BlixardError, match=cause):
        plan(METADATA[image], cpus, cpu_model=model)
    assert plan(METADATA[image], cpus, cpu_model=model, restored=True).body


@pytest.mark.parametrize("model", ["host", "Haswell-noTSX"])
def test_the_remedy_places_the_vm_on_the_newer_host(model: str) -> None:
    body = plan(METADATA["alma:10"], "nehalem cascade_lake", cpu_model=model).body
    assert isinstance(body, CreateVm) and body.vm.node == "cascade_lake"


@pytest.mark.parametrize("cpu", ["haswell_without_tsx", "zen", "debian12", "debian13"])
def test_every_entry_fits_a_current_or_emulated_cpu(cpu: str) -> None:
    for metadata in METADATA.values():
        assert plan(metadata, cpu, memory_mib=2048).warnings == ()


@pytest.mark.parametrize(
    ("metadata", "warning"),
    [
        (METADATA["alma:9"], "at least 1536 MiB of memory, and the VM has 1024 MiB"),
        ({MIN_MEMORY_KEY: "2G"}, "is ignored: use a number"),
        ({CPU_LEVEL_KEY: "3"}, "is ignored: use x86-64-v2 or"),
    ],
)
def test_little_memory_and_invalid_values_only_warn(metadata: dict[str, str], warning: str) -> None:
    (found,) = plan(metadata, "nehalem", memory_mib=1024).warnings
    assert warning in found


@pytest.mark.parametrize(
    ("image", "fields", "memory_mib"),
    [
        ("alma:9", {}, 1536),
        ("debian:13", {}, 1024),
        ("fedora:44", {"memory_mib": 512}, 512),
        ("fedora:44", {"max_memory_mib": 1280}, 1280),
        ("fedora:44", {"restored": True}, 1024),
    ],
)
def test_the_minimum_memory_raises_the_default(
    image: str, fields: dict[str, Any], memory_mib: int
) -> None:
    body = plan(METADATA[image], "nehalem", **fields).body
    assert isinstance(body, CreateVm) and body.vm.spec.memory_mib == memory_mib
