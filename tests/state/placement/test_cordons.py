"""Commands that a cordoned node refuses, and the node's state while it is cordoned."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.placement import NodeState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.replicated.snapshots import SnapshotRecord, SnapshotState
from blixard.model.vm import Power, PowerAction, VmSpec, VmState
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import node_state
from tests.state.migration.test_operations import refused, told

SHA = "ab" * 32


def record(name: str, *, on: bool = True, node: str = "n1") -> VmRecord:
    return VmRecord(
        name=name,
        uuid=name,
        spec=VmSpec(name=name, image="tiny:1", memory_mib=128),
        node=node,
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        power=Power.RUNNING if on else Power.STOPPED,
        power_generation=int(on),
    )


def creation_commands(vm: VmRecord) -> tuple[c.Body, ...]:
    """Return the commands that create a VM and report its desired power state as reached."""
    state = VmState.RUNNING if vm.power is Power.RUNNING else VmState.STOPPED
    report = VmReport(state=state, power_generation=vm.power_generation)
    return c.CreateVm(vm=vm), c.ReportVm(uuid=vm.uuid, report=report)


def ordered(state: ClusterState, name: str, power: Power, **overrides: Any) -> c.ChangeVm:
    vm = state.vms[name]
    return c.ChangeVm(
        uuid=name, expect_revision=vm.revision, spec=vm.spec, power=power, **overrides
    )


def cluster(*vms: VmRecord) -> ClusterState:
    names = ("n1", "n2", "n3")
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=SHA,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=1,
        holders=names,
    )
    state = ClusterState(
        cluster_id="c", level=c.FEATURE_LEVEL, images=HashTrieMap({image.key: image})
    )
    for name in names:
        offer = FACTS.offer or UNSET
        node = NodeRecord(name=name, memory_mib=4096, cpus=2, offer=offer)
        state = told(state, c.PutNode(node=node), proposer=name)
    for vm in vms:
        state = told(state, *creation_commands(vm), proposer=vm.node)
    return state


@pytest.fixture
def cordoned() -> ClusterState:
    """A cordoned n1 with one running and one stopped guest."""
    state = cluster(record("on"), record("off", on=False), record("far", node="n2"))
    return told(state, c.CordonNode(node="n1", reason="new disk"))


def test_no_vm_is_created_started_or_migrated_onto_a_cordoned_node(cordoned: ClusterState) -> None:
    new = refused(cordoned, c.CreateVm(vm=record("new", on=False)))
    assert (new.code, new.field) == (Code.FAILED_PRECONDITION, "on_node")
    assert "cordoned (new disk)" in new.message
    assert "blixard node uncordon n1" in new.message
    start = refused(cordoned, ordered(cordoned, "off", Power.RUNNING))
    assert start.message.startswith("VM off is off, and node n1 is cordoned")
    remote = cordoned.vms["far"]
    migration = OperationRecord(
        id="o1",
        kind=OperationKind.MIGRATE_VM,
        vm="far",
        name="far",
        source="n2",
        target="n1",
        way=MigrationWay.LIVE,
    )
    begin = c.BeginMigration(operation=migration, expect_revision=remote.revision)
    assert "cordoned" in refused(cordoned, begin).message


def test_running_guest_can_be_restarted_and_reset(cordoned: ClusterState) -> None:
    for action in (PowerAction.RESTART, PowerAction.RESET):
        state = told(cordoned, ordered(cordoned, "on", Power.RUNNING, action=action))
        assert state.vms["on"].power is Power.RUNNING
    stopping = told(cordoned, ordered(cordoned, "on", Power.STOPPED))
    assert "VM on is off" in refused(stopping, ordered(stopping, "on", Power.RUNNING)).message


def test_only_a_revert_that_starts_a_guest_is_refused(cordoned: ClusterState) -> None:
    ready = SnapshotRecord(name="s", state=SnapshotState.READY)
    vms = {name: replace(vm, snapshots=(ready,)) for name, vm in cordoned.vms.items()}
    state = replace(cordoned, vms=HashTrieMap(vms))

    def revert(name: str, power: Power) -> c.RevertVm:
        revision = state.vms[name].revision
        return c.RevertVm(uuid=name, expect_revision=revision, snapshot="s", power=power)

    told(state, revert("on", Power.RUNNING))
    told(state, revert("off", Power.STOPPED))
    assert "cordoned" in refused(state, revert("off", Power.RUNNING)).message


def test_repeated_cordon_keeps_the_reason(cordoned: ClusterState) -> None:
    again = told(cordoned, c.CordonNode(node="n1"))
    assert again.cordons["n1"].reason == "new disk"
    assert refused(cordoned, c.CordonNode(node="n9")).code is Code.NOT_FOUND
    assert refused(cordoned, c.UncordonNode(node="n9")).code is Code.NOT_FOUND


def test_node_is_drained_once_all_guests_are_reported_stopped(cordoned: ClusterState) -> None:
    assert node_state(cordoned, "n2") is NodeState.ACTIVE
    assert node_state(cordoned, "n1") is NodeState.CORDONED
    state = told(cordoned, ordered(cordoned, "on", Power.STOPPED))
    assert node_state(state, "n1") is NodeState.CORDONED, "the stop is not reported yet"
    off = VmReport(state=VmState.STOPPED, power_generation=2)
    state = told(state, c.ReportVm(uuid="on", report=off))
    assert node_state(state, "n1") is NodeState.DRAINED


def test_cordon_is_removed_with_its_node(cordoned: ClusterState) -> None:
    state = told(cordoned, c.RemoveMember(name="n1", id=0, data_lost=True))
    assert "n1" not in state.cordons
