"""The rules for clones and for new names."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.record import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.vm import Power, VmSpec, VmState
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.vm.clones import disk_in_use_blocker

SHA = "ab" * 32
OFF = VmReport(state=VmState.STOPPED)


def vm(name: str, **fields: object) -> VmRecord:
    record = VmRecord(
        name=name,
        uuid=f"u-{name}",
        spec=VmSpec(name=name, image="tiny:1", memory_mib=128, disk_mib=1),
        node="n1",
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=2**20,
    )
    return replace(record, **fields)


def clone(name: str = "b", source: str = "a") -> VmRecord:
    return vm(name, clone_of=f"u-{source}")


def told(state: ClusterState, *bodies: c.Body) -> ClusterState:
    for body in bodies:
        state, outcome = apply(state, c.Command(level=2, at_ms=1, proposer="n1", body=body))
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, proposer: str = "n1") -> tuple[Code | None, str]:
    command = c.Command(level=2, at_ms=1, proposer=proposer, body=body)
    after, outcome = apply(state, command)
    assert codec.digest(after) == codec.digest(state)
    return outcome.code, outcome.field


@pytest.fixture
def state() -> ClusterState:
    """VM a, off, with an image and two nodes."""
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=SHA,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=512,
        holders=("n1",),
    )
    state = ClusterState(
        nodes=ClusterState().nodes.insert("n2", NodeRecord(name="n2", memory_mib=999))
    )
    return told(
        state,
        c.Initialise(cluster_id="c", result_window_ms=1000),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image),
        c.CreateVm(vm=vm("a")),
        c.ReportVm(uuid="u-a", report=OFF),
    )


def order(power: Power | None = None, **fields: object) -> c.ChangeVm:
    spec = vm("a").spec
    if "disk_bytes" in fields:
        spec = replace(spec, disk_mib=2)
    return c.ChangeVm(uuid="u-a", expect_revision=1, spec=spec, power=power, **fields)  # type: ignore[arg-type]


BUSY = (
    order(Power.RUNNING),
    order(disk_bytes=2**21),
    c.DeleteVm(uuid="u-a", stop_force=True, stop_timeout_seconds=1),
)


@pytest.mark.parametrize("body", BUSY)
def test_a_source_is_held_from_the_clones_creation_to_its_disk(
    state: ClusterState, body: c.Body
) -> None:
    state = told(state, c.CreateVm(vm=clone()))
    assert refused(state, body) == (Code.FAILED_PRECONDITION, "name")
    state = told(codec.decode(codec.encode(state)), c.CloneMade(uuid="u-b"))
    assert state.vms["u-b"].clone_of is UNSET
    told(state, body)


@pytest.mark.parametrize("body", BUSY)
@pytest.mark.parametrize("end", ["deleted", "failed"])
def test_a_clone_that_will_not_be_made_holds_nobody(
    state: ClusterState, body: c.Body, end: str
) -> None:
    state = told(state, c.CreateVm(vm=clone()))
    if end == "deleted":
        state = told(state, c.DeleteVm(uuid="u-b", stop_force=False, stop_timeout_seconds=1))
    else:
        state = told(state, c.ReportVm(uuid="u-b", report=VmReport(state=VmState.FAILED)))
    told(state, body)


def test_what_does_not_touch_the_disk_is_free(state: ClusterState) -> None:
    state = told(state, c.CreateVm(vm=clone()), order(Power.STOPPED))
    told(state, c.ChangeVm(uuid="u-a", expect_revision=2, spec=vm("a").spec, new_name="z"))


@pytest.mark.parametrize("why", ["on", "deleting", "a clone itself", "gone"])
def test_a_source_that_has_moved_is_a_conflict(state: ClusterState, why: str) -> None:
    source = "a"
    if why == "on":
        state = told(state, order(Power.RUNNING))
    elif why == "deleting":
        state = told(state, BUSY[2])
    elif why == "a clone itself":
        state, source = told(state, c.CreateVm(vm=clone("m"))), "m"
    else:
        state = told(state, BUSY[2], c.RemoveVm(uuid="u-a"))
    assert refused(state, c.CreateVm(vm=clone(source=source))) == (Code.CONFLICT, "clone_of")


def test_a_clone_lies_where_its_source_does(state: ClusterState) -> None:
    body = c.CreateVm(vm=replace(clone(), node="n2"))
    assert refused(state, body) == (Code.FAILED_PRECONDITION, "clone_of")


def test_only_its_node_says_that_a_clone_is_made(state: ClusterState) -> None:
    state = told(state, c.CreateVm(vm=clone()))
    assert refused(state, c.CloneMade(uuid="u-b"), "n2") == (Code.PERMISSION_DENIED, "")
    assert refused(state, c.CloneMade(uuid="u-none")) == (Code.NOT_FOUND, "")
    once = told(state, c.CloneMade(uuid="u-b"))
    assert codec.digest(told(once, c.CloneMade(uuid="u-b"))) == codec.digest(once)


def test_a_new_name_is_in_the_record_the_spec_and_the_index(state: ClusterState) -> None:
    state = told(state, order(Power.RUNNING, new_name="z"))
    record = state.vm("z")
    assert record is not None
    assert (record.name, record.spec.name, record.uuid) == ("z", "z", "u-a")
    assert (record.revision, record.config_revision, record.power) == (2, 1, Power.RUNNING)
    assert state.vm("a") is None
    assert codec.digest(codec.decode(codec.encode(state))) == codec.digest(state)
    told(state, c.CreateVm(vm=vm("a", uuid="u-other")))


def test_a_name_that_is_taken_or_a_record_that_moved_is_refused(state: ClusterState) -> None:
    state = told(state, c.CreateVm(vm=vm("b")))
    assert refused(state, order(new_name="b")) == (Code.ALREADY_EXISTS, "new_name")
    state = told(state, c.DeleteVm(uuid="u-b", stop_force=False, stop_timeout_seconds=1))
    assert refused(state, order(new_name="b")) == (Code.ALREADY_EXISTS, "new_name")
    moved = replace(order(new_name="z"), expect_revision=9)
    assert refused(state, moved) == (Code.CONFLICT, "")


def test_the_disk_of_a_saved_guest_is_neither_cloned_nor_kept_in_a_snapshot(
    state: ClusterState,
) -> None:
    saved = told(state, c.ReportVm(uuid="u-a", report=replace(OFF, saved=True)))
    assert "start it" in disk_in_use_blocker(saved.vms["u-a"])
    assert refused(saved, c.CreateVm(vm=clone())) == (Code.CONFLICT, "clone_of")
    revision = saved.vms["u-a"].revision
    body = c.CreateVmSnapshot(uuid="u-a", expect_revision=revision, name="s")
    assert refused(saved, body) == (Code.FAILED_PRECONDITION, "name")
    told(saved, c.ReportVm(uuid="u-a", report=OFF), c.CreateVm(vm=clone()))
