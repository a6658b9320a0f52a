"""Where a VM goes, and what is said when it can go nowhere."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.command import FEATURE_LEVEL, CreateVm
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.placement import CordonRecord, PlacementRules, Strategy
from blixard.model.record import ImageRecord, NodeRecord, VmRecord, VmReport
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
    **more: Any,
) -> ClusterState:
    """Nodes of 8 GiB, all of which have the image, where nothing else is said."""
    record = NodeRecord(name="", cpus=8, memory_mib=8704, **more)
    state = ClusterState(
        level=FEATURE_LEVEL,
        images=HashTrieMap({"tiny:1": image(*(image_on or nodes))}),
        placement_rules=PlacementRules(strategy=strategy),
    )
    table = HashTrieMap({name: replace(record, name=name) for name in nodes})
    return vm_table.with_nodes(state, table)


def having(state: ClusterState, vms: Mapping[str, str], **spec: Any) -> ClusterState:
    """The state with VMs of 1 GiB that are on, each by its name and with its node."""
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


def new_vm(state: ClusterState, *, asked: str = "", on: bool = True, **spec: Any) -> VmRecord:
    """What is planned for a new VM, "new"."""
    wanted = VmSpec(name="new", image="tiny:1", **spec)
    wish = DesiredVm(
        spec=wanted,
        given=given_fields(wanted, ()),
        state=DesiredState.STARTED if on else DesiredState.STOPPED,
        preferred_node=asked,
    )
    body = plan_vm(state, wish).body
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
def test_the_strategy_says_which_node_is_best(strategy: Strategy, node: str) -> None:
    state = having(cluster("a", "b", "c", strategy=strategy), {"big": "b"}, memory_mib=6000)
    state = having(state, {"a1": "a", "a2": "a", "a3": "a", "c1": "c", "c2": "c"})
    assert new_vm(state).node == node


def test_the_node_asked_gets_it_where_no_other_one_is_better() -> None:
    assert new_vm(cluster("a", "b", "c"), asked="b").node == "b"
    assert new_vm(cluster("a", "b", "c")).node == "a"
    assert new_vm(having(cluster("a", "b"), {"web1": "b"}), asked="b").node == "a"


def test_vms_that_are_made_and_not_started_are_spread_too() -> None:
    state, nodes = cluster("a", "b", "c"), []
    for at in range(6):
        vm = new_vm(state, on=False, asked="a")
        nodes.append(vm.node)
        state = vm_table.put(state, replace(vm, name=f"vm{at}", uuid=f"u{at}"))
    assert sorted(nodes) == ["a", "a", "b", "b", "c", "c"]


def test_an_image_that_has_to_be_fetched_weighs_by_its_size() -> None:
    state = having(cluster("a", "b", image_on=("a",)), {"web1": "a"}, memory_mib=512)
    assert new_vm(state).node == "a", "it is a little fuller, and has the image"
    state = having(state, {"web2": "a"}, memory_mib=2048)
    assert new_vm(state).node == "b"
    large = image("a", size_bytes=20 * GIB)
    state = replace(state, images=HashTrieMap({"tiny:1": large}))
    assert new_vm(state).node == "a"


def test_why_a_node_cannot_fetch_the_image() -> None:
    def reason(level: int, *sharing: str) -> str:
        nodes = {n: NodeRecord(name=n, image_sharing=n in sharing) for n in "abcd"}
        known = ClusterState(nodes=HashTrieMap(nodes), level=level)
        return fetch_blocker(known, image("a", "c", "gone"), "b")

    assert not reason(FEATURE_LEVEL, "b", "c")
    assert reason(FEATURE_LEVEL, "a", "c") == "p2p.enable_image_sharing is false there"
    assert reason(FEATURE_LEVEL, "b") == "p2p.enable_image_sharing is false on a, c"
    assert reason(4, "a", "b") == "no other node can give it"


def test_an_image_that_nobody_holds() -> None:
    state = replace(cluster("a"), images=HashTrieMap({"tiny:1": image()}))
    assert str(refusal(state)) == (
        "spec.image: no node holds image tiny:1: import the same file again as tiny:1"
    )


def test_who_cannot_take_it_is_passed_by() -> None:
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
    for why in (
        "no node can take VM new: d: spec.nics[0].network: there is no network 'lan' on node d",
        "a: spec.memory_mib: node a gives its guests 512 MiB: 0 are taken, VM new needs ",
        "b: on_node: node b has not answered since 1970-01-01",
        "c: on_node: node c is cordoned (a new disk)",
    ):
        assert why in str(refused)


def test_a_volume_that_is_there_decides() -> None:
    state = having(cluster("a", "b", "c"), {"full": "c"}, memory_mib=6000)
    there = VolumeRecord(name="data", uuid="v1", node="c", size_mib=1)
    state = replace(state, volumes=HashTrieMap({"data": there}))
    disks = (DiskSpec(volume="data"), DiskSpec(volume="new", size_mib=1))
    assert next(rank_nodes(state, replace(new_vm(state, disks=disks), node=""))) == "c"
    assert new_vm(state, disks=disks).node == "c"


def test_what_all_nodes_say_is_said_once() -> None:
    refused = refusal(cluster("a", "b"), vcpus=2, max_vcpus=1)
    assert str(refused) == "spec.max_vcpus: 1 is less than vcpus, 2"


def test_a_barred_node_is_passed_by() -> None:
    state = cluster("a", "b")
    spec = VmSpec(name="web1", image="tiny:1")
    for barred, node in ((frozenset[str](), "b"), (frozenset({"b"}), "a")):
        wish = DesiredVm(
            spec=spec,
            given=given_fields(spec, ()),
            state=DesiredState.STOPPED,
            preferred_node="b",
            excluded_nodes=barred,
        )
        body = plan_vm(state, wish).body
        assert isinstance(body, CreateVm)
        assert body.vm.node == node
