"""State rules for cloning and renaming VMs."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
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


def apply_all(state: ClusterState, *bodies: c.Body) -> ClusterState:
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
    """A cluster with two nodes, an image, and the stopped VM `a`."""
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
    return apply_all(
        state,
        c.Initialise(cluster_id="c", result_window_ms=1000),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image),
        c.CreateVm(vm=vm("a")),
        c.ReportVm(uuid="u-a", report=OFF),
    )


def change_source(power: Power | None = None, **fields: object) -> c.ChangeVm:
    spec = vm("a").spec
    if "disk_bytes" in fields:
        spec = replace(spec, disk_mib=2)
    return c.ChangeVm(uuid="u-a", expect_revision=1, spec=spec, power=power, **fields)  # type: ignore[arg-type]


DISK_CHANGES = (
    change_source(Power.RUNNING),
    change_source(disk_bytes=2**21),
    c.DeleteVm(uuid="u-a", stop_force=True, stop_timeout_seconds=1),
)


@pytest.mark.parametrize("body", DISK_CHANGES)
def test_source_is_locked_until_the_disk_of_the_clone_exists(
    state: ClusterState, body: c.Body
) -> None:
    state = apply_all(state, c.CreateVm(vm=clone()))
    assert refused(state, body) == (Code.FAILED_PRECONDITION, "name")
    state = apply_all(codec.decode(codec.encode(state)), c.CloneMade(uuid="u-b"))
    assert state.vms["u-b"].clone_of is UNSET
    apply_all(state, body)


@pytest.mark.parametrize("body", DISK_CHANGES)
@pytest.mark.parametrize("end", ["deleted", "failed"])
def test_deleted_or_failed_clone_releases_its_source(
    state: ClusterState, body: c.Body, end: str
) -> None:
    state = apply_all(state, c.CreateVm(vm=clone()))
    if end == "deleted":
        state = apply_all(state, c.DeleteVm(uuid="u-b", stop_force=False, stop_timeout_seconds=1))
    else:
        state = apply_all(state, c.ReportVm(uuid="u-b", report=VmReport(state=VmState.FAILED)))
    apply_all(state, body)


def test_source_accepts_changes_that_do_not_touch_its_disk(state: ClusterState) -> None:
    state = apply_all(state, c.CreateVm(vm=clone()), change_source(Power.STOPPED))
    apply_all(state, c.ChangeVm(uuid="u-a", expect_revision=2, spec=vm("a").spec, new_name="z"))


@pytest.mark.parametrize("source_state", ["on", "deleting", "a clone itself", "gone"])
def test_concurrently_changed_source_is_a_conflict(state: ClusterState, source_state: str) -> None:
    source = "a"
    if source_state == "on":
        state = apply_all(state, change_source(Power.RUNNING))
    elif source_state == "deleting":
        state = apply_all(state, DISK_CHANGES[2])
    elif source_state == "a clone itself":
        state, source = apply_all(state, c.CreateVm(vm=clone("m"))), "m"
    else:
        state = apply_all(state, DISK_CHANGES[2], c.RemoveVm(uuid="u-a"))
    assert refused(state, c.CreateVm(vm=clone(source=source))) == (Code.CONFLICT, "clone_of")


def test_clone_must_be_on_the_node_of_its_source(state: ClusterState) -> None:
    body = c.CreateVm(vm=replace(clone(), node="n2"))
    assert refused(state, body) == (Code.FAILED_PRECONDITION, "clone_of")


def test_only_the_node_of_a_clone_reports_its_completion(state: ClusterState) -> None:
    state = apply_all(state, c.CreateVm(vm=clone()))
    assert refused(state, c.CloneMade(uuid="u-b"), "n2") == (Code.PERMISSION_DENIED, "")
    assert refused(state, c.CloneMade(uuid="u-none")) == (Code.NOT_FOUND, "")
    once = apply_all(state, c.CloneMade(uuid="u-b"))
    assert codec.digest(apply_all(once, c.CloneMade(uuid="u-b"))) == codec.digest(once)


def test_rename_updates_the_record_the_spec_and_the_index(state: ClusterState) -> None:
    state = apply_all(state, change_source(Power.RUNNING, new_name="z"))
    record = state.vm("z")
    assert record is not None
    assert (record.name, record.spec.name, record.uuid) == ("z", "z", "u-a")
    assert (record.revision, record.config_revision, record.power) == (2, 1, Power.RUNNING)
    assert state.vm("a") is None
    assert codec.digest(codec.decode(codec.encode(state))) == codec.digest(state)
    apply_all(state, c.CreateVm(vm=vm("a", uuid="u-other")))


def test_rename_is_refused_for_a_used_name_or_stale_revision(state: ClusterState) -> None:
    state = apply_all(state, c.CreateVm(vm=vm("b")))
    assert refused(state, change_source(new_name="b")) == (Code.ALREADY_EXISTS, "new_name")
    state = apply_all(state, c.DeleteVm(uuid="u-b", stop_force=False, stop_timeout_seconds=1))
    assert refused(state, change_source(new_name="b")) == (Code.ALREADY_EXISTS, "new_name")
    stale = replace(change_source(new_name="z"), expect_revision=9)
    assert refused(state, stale) == (Code.CONFLICT, "")


def test_saved_guest_cannot_be_cloned_or_snapshotted(
    state: ClusterState,
) -> None:
    saved = apply_all(state, c.ReportVm(uuid="u-a", report=replace(OFF, saved=True)))
    assert "start the VM" in disk_in_use_blocker(saved.vms["u-a"])
    assert refused(saved, c.CreateVm(vm=clone())) == (Code.CONFLICT, "clone_of")
    revision = saved.vms["u-a"].revision
    body = c.CreateVmSnapshot(uuid="u-a", expect_revision=revision, name="s")
    assert refused(saved, body) == (Code.FAILED_PRECONDITION, "name")
    apply_all(saved, c.ReportVm(uuid="u-a", report=OFF), c.CreateVm(vm=clone()))
