"""Choosing a node for a VM, and the errors when no node qualifies."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.placement import CordonRecord, PlacementRules, Strategy
from blixard.model.replicated.commands import FEATURE_LEVEL, CreateVm
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, Power, VmSpec, VmState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.placement.scores import rank_nodes
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.disks import fetch_blocker
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table

GIB = 2**30


def image(*holders: str, size_bytes: int = 1) -> ImageRecord:
    return ImageRecord(
        name="tiny",
        version="1",
        sha256="0" * 64,
        format=ImageFormat.RAW,
        size_bytes=size_bytes,
        virtual_size_bytes=1,
        holders=holders,
    )


def cluster(
    *nodes: str,
    strategy: Strategy = Strategy.MOST_FREE,
    image_on: tuple[str, ...] = (),
    **fields: Any,
) -> ClusterState:
    """Return nodes of 8 GiB. By default, all of them have the image."""
    record = NodeRecord(name="", cpus=8, memory_mib=8704, **fields)
    state = ClusterState(
        level=FEATURE_LEVEL,
        images=HashTrieMap({"tiny:1": image(*(image_on or nodes))}),
        placement_rules=PlacementRules(strategy=strategy),
    )
    table = HashTrieMap({name: replace(record, name=name) for name in nodes})
    return vm_table.with_nodes(state, table)


def with_vms(state: ClusterState, vms: Mapping[str, str], **spec: Any) -> ClusterState:
    """Add running VMs, of 1 GiB by default. `vms` maps each name to a node."""
    for name, node in vms.items():
        record = VmRecord(
            name=name,
            uuid=f"u-{name}",
            spec=VmSpec(name=name, vcpus=1, **{"memory_mib": 1024, **spec}),
            node=node,
            image="tiny:1",
            image_sha256="0" * 64,
            image_format=ImageFormat.RAW,
            disk_bytes=1,
            power=Power.RUNNING,
            power_generation=1,
            report=VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1),
        )
        state = vm_table.put(state, record)
    return state


def new_vm(state: ClusterState, *, preferred: str = "", on: bool = True, **spec: Any) -> VmRecord:
    """Return the record that is planned for a VM named "new"."""
    vm_spec = VmSpec(name="new", image="tiny:1", **spec)
    desired = DesiredVm(
        spec=vm_spec,
        given=given_fields(vm_spec, ()),
        state=DesiredState.STARTED if on else DesiredState.STOPPED,
        preferred_node=preferred,
    )
    body = plan_vm(state, desired).body
    assert isinstance(body, CreateVm)
    return body.vm


def refusal(state: ClusterState, **spec: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        new_vm(state, **spec)
    return caught.value


@pytest.mark.parametrize(
    ("strategy", "node"),
    [(Strategy.MOST_FREE, "c"), (Strategy.LEAST_FREE, "b"), (Strategy.SPREAD, "b")],
)
def test_strategy_selects_the_node(strategy: Strategy, node: str) -> None:
    state = with_vms(cluster("a", "b", "c", strategy=strategy), {"big": "b"}, memory_mib=6000)
    state = with_vms(state, {"a1": "a", "a2": "a", "a3": "a", "c1": "c", "c2": "c"})
    assert new_vm(state).node == node


def test_preferred_node_wins_ties() -> None:
    assert new_vm(cluster("a", "b", "c"), preferred="b").node == "b"
    assert new_vm(cluster("a", "b", "c")).node == "a"
    assert new_vm(with_vms(cluster("a", "b"), {"web1": "b"}), preferred="b").node == "a"


def test_stopped_vms_are_spread_too() -> None:
    state, nodes = cluster("a", "b", "c"), []
    for at in range(6):
        vm = new_vm(state, on=False, preferred="a")
        nodes.append(vm.node)
        state = vm_table.put(state, replace(vm, name=f"vm{at}", uuid=f"u{at}"))
    assert sorted(nodes) == ["a", "a", "b", "b", "c", "c"]


def test_cost_of_fetching_an_image_grows_with_its_size() -> None:
    state = with_vms(cluster("a", "b", image_on=("a",)), {"web1": "a"}, memory_mib=512)
    assert new_vm(state).node == "b"
    large = image("a", size_bytes=GIB)
    state = replace(state, images=HashTrieMap({"tiny:1": large}))
    assert new_vm(state).node == "a", "a is slightly fuller but has the image"


def test_first_vms_are_spread_over_large_hosts() -> None:
    state, nodes = cluster("a", "b", "c"), []
    large = {name: replace(node, memory_mib=512 * 1024) for name, node in state.nodes.items()}
    state = vm_table.with_nodes(state, HashTrieMap(large))
    state = replace(state, images=HashTrieMap({"tiny:1": image("b", size_bytes=GIB // 2)}))
    for at in range(4):
        nodes.append(new_vm(state, memory_mib=1024).node)
        state = with_vms(state, {f"vm{at}": nodes[-1]})
    assert nodes == ["b", "a", "c", "b"]


def test_reasons_why_a_node_cannot_fetch_the_image() -> None:
    def reason(*sharing: str) -> str:
        nodes = {n: NodeRecord(name=n, image_sharing=n in sharing) for n in "abcd"}
        known = ClusterState(nodes=HashTrieMap(nodes))
        return fetch_blocker(known, image("a", "c", "gone"), "b")

    assert not reason("b", "c")
    assert reason("a", "c") == "p2p.enable_image_sharing is false on that node"
    assert reason("b") == "p2p.enable_image_sharing is false on a, c"
    assert fetch_blocker(cluster("b"), image("gone"), "b") == "no other node can provide the image"


def test_image_without_a_replica_is_refused() -> None:
    state = replace(cluster("a"), images=HashTrieMap({"tiny:1": image()}))
    assert str(refusal(state)) == (
        "spec.image: no node has a replica of image tiny:1: import the same file again as tiny:1"
    )


def test_unsuitable_nodes_are_skipped_and_each_reason_is_reported() -> None:
    state = cluster("a", "b", "c", "d", "e")
    nodes = state.nodes.insert("a", replace(state.nodes["a"], memory_mib=1024))
    nodes = nodes.insert("b", replace(state.nodes["b"], silent_since_ms=1))
    nodes = nodes.insert("e", replace(state.nodes["e"], networks=("lan",)))
    cordons = HashTrieMap({"c": CordonRecord(node="c", reason="a new disk")})
    state = vm_table.with_nodes(replace(state, cordons=cordons), nodes)
    assert new_vm(state, nics=(NicSpec(network="lan"),)).node == "e"
    state = vm_table.with_nodes(state, nodes.remove("e"))
    refused = refusal(state, nics=(NicSpec(network="lan"),))
    assert refused.code is Code.FAILED_PRECONDITION
    for reason in (
        "no node can take VM new: d: spec.nics[0].network: there is no network 'lan' on node d",
        "a: spec.memory_mib: node a has a capacity of 512 MiB: 0 are in use, VM new needs ",
        "b: on_node: node b has been unreachable since 1970-01-01",
        "c: on_node: node c is cordoned (a new disk)",
    ):
        assert reason in str(refused)


def test_existing_volume_determines_the_node() -> None:
    state = with_vms(cluster("a", "b", "c"), {"full": "c"}, memory_mib=6000)
    volume = VolumeRecord(name="data", uuid="v1", node="c", size_mib=1)
    state = replace(state, volumes=HashTrieMap({"data": volume}))
    disks = (DiskSpec(volume="data"), DiskSpec(volume="new", size_mib=1))
    assert next(rank_nodes(state, replace(new_vm(state, disks=disks), node=""))) == "c"
    assert new_vm(state, disks=disks).node == "c"


def test_error_common_to_all_nodes_is_reported_once() -> None:
    refused = refusal(cluster("a", "b"), vcpus=2, max_vcpus=1)
    assert str(refused) == "spec.max_vcpus: 1 is less than vcpus (2)"


def test_excluded_node_is_skipped() -> None:
    state = cluster("a", "b")
    spec = VmSpec(name="web1", image="tiny:1")
    for excluded, node in ((frozenset[str](), "b"), (frozenset({"b"}), "a")):
        desired = DesiredVm(
            spec=spec,
            given=given_fields(spec, ()),
            state=DesiredState.STOPPED,
            preferred_node="b",
            excluded_nodes=excluded,
        )
        body = plan_vm(state, desired).body
        assert isinstance(body, CreateVm)
        assert body.vm.node == node
