"""The indexes match the VM table after any sequence of writes."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.model.image import ImageFormat
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.records import NodeRecord, VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import NicSpec, Power, VmSpec, VmState
from blixard.state import codec
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table

NODES = st.sampled_from(["n1", "n2", "n3"])
MIGRATIONS = {
    way.value: OperationRecord(
        id=way.value,
        kind=OperationKind.MIGRATE_VM,
        vm="",
        name="",
        source="n1",
        target="n3",
        way=way,
    )
    for way in MigrationWay
}
NICS = st.lists(
    st.builds(
        NicSpec,
        mac=st.sampled_from(["52:54:00:00:00:01", "52:54:00:00:00:02"]),
        address=st.sampled_from([UNSET, "", "10.0.0.1", "10.0.0.2"]),
    ),
    max_size=2,
)

PLACEMENTS = st.builds(
    PlacementSpec,
    apart=st.sampled_from([(), ("web",), ("db", "web")]),
    prefer_together=st.sampled_from([(), ("web",)]),
)


@st.composite
def vms(draw: st.DrawFn) -> VmRecord:
    uuid = draw(st.sampled_from("abc"))
    name = draw(st.sampled_from([uuid, f"{uuid}-renamed"]))
    return VmRecord(
        name=name,
        uuid=uuid,
        standbys=tuple(StandbyRecord(node=node) for node in sorted(draw(st.sets(NODES)))) or UNSET,
        spec=VmSpec(
            name=name,
            vcpus=draw(st.integers(1, 3)),
            memory_mib=draw(st.integers(1, 3)),
            nics=tuple(draw(NICS)),
            placement=draw(PLACEMENTS),
        ),
        node=draw(NODES),
        image="tiny:1",
        image_sha256="ab" * 32,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        power=draw(st.sampled_from(Power)),
        power_generation=draw(st.integers(0, 1)),
        deleting=draw(st.booleans()),
        report=VmReport(state=draw(st.sampled_from(VmState))),
        moving=draw(st.sampled_from([UNSET, *MIGRATIONS])),
        home=draw(st.one_of(st.just(UNSET), NODES)),
        tenant=draw(st.sampled_from([UNSET, "shop"])),
    )


@settings(max_examples=300, deadline=None)
@given(st.lists(st.one_of(vms(), st.sampled_from("abc")), max_size=12))
def test_incrementally_updated_indexes_equal_rebuilt_ones(writes: list[VmRecord | str]) -> None:
    """Each write stores a VM record, or removes the VM with that UUID."""
    nodes = {name: NodeRecord(name=name, memory_mib=200) for name in ("n1", "n2")}
    state = vm_table.with_nodes(
        ClusterState(operations=HashTrieMap(MIGRATIONS)), HashTrieMap(nodes)
    )
    for write in writes:
        if isinstance(write, VmRecord):
            state = vm_table.put(state, write)
        elif write in state.vms:
            state = vm_table.remove(state, state.vms[write])
        assert state == vm_table.with_all_vms(state, state.vms.values())
    assert codec.decode(codec.encode(state)) == state
