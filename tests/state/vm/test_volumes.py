"""State rules for volumes. A command based on stale state conflicts or is refused."""

from __future__ import annotations

import sys
import trace
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord
from blixard.model.vm import DiskSpec, VmSpec
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table

SHA, DISC = "ab" * 32, "cd" * 32
DATA = VolumeRecord(name="data", uuid="v1", node="n1", size_mib=8)
READY = VolumeReport(state=VolumeState.READY, size_mib=8)


def propose(
    state: ClusterState, body: c.Body, proposer: str = "n1"
) -> tuple[ClusterState, Outcome]:
    command = c.Command(level=2, at_ms=state.clock_ms + 1, proposer=proposer, body=body)
    after, outcome = apply(state, command)
    if outcome.code is not None:
        assert replace(after, clock_ms=state.clock_ms) == state, "a refusal changes nothing"
    return after, outcome


def run(state: ClusterState, *bodies: c.Body) -> ClusterState:
    for body in bodies:
        state, outcome = propose(state, body)
        assert outcome.code is None, outcome
    return state


def image(name: str, sha256: str) -> c.PutImage:
    return c.PutImage(
        image=ImageRecord(
            name=name,
            version="1",
            sha256=sha256,
            format=ImageFormat.RAW,
            size_bytes=1,
            virtual_size_bytes=512,
        )
    )


def vm(name: str, *disks: DiskSpec, **overrides: Any) -> VmRecord:
    spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64, disk_mib=1, disks=disks)
    values = {
        "name": name,
        "uuid": f"u-{name}",
        "spec": spec,
        "node": "n1",
        "image": "tiny:1",
        "image_sha256": SHA,
        "image_format": ImageFormat.RAW,
        "disk_bytes": 2**20,
    }
    return VmRecord(**(values | overrides))  # type: ignore[arg-type]


BASE = run(
    ClusterState(),
    c.Initialise(cluster_id="c1", result_window_ms=1000),
    c.PutNode(node=NodeRecord(name="n1", memory_mib=4096)),
    c.PutNode(node=NodeRecord(name="n1", memory_mib=4096)),
    image("tiny", SHA),
    image("disc", DISC),
    c.CreateVolume(volume=DATA),
)


def attached(state: ClusterState = BASE) -> ClusterState:
    return run(state, c.CreateVm(vm=vm("web1", DiskSpec(volume="data", size_mib=8))))


def change(
    state: ClusterState, *disks: DiskSpec, name: str = "web1", **overrides: Any
) -> c.ChangeVm:
    record = state.vm(name)
    assert record is not None
    spec = replace(record.spec, disks=disks)
    return c.ChangeVm(uuid=record.uuid, expect_revision=record.revision, spec=spec, **overrides)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (c.CreateVolume(volume=replace(DATA, uuid="v2")), Code.ALREADY_EXISTS),
        (c.CreateVolume(volume=replace(DATA, name="x", node="n9")), Code.CONFLICT),
        (c.CreateVolume(volume=replace(DATA, name="x", deleting=True)), Code.INVALID_ARGUMENT),
        (c.CreateVolume(volume=replace(DATA, name="x", report=READY)), Code.INVALID_ARGUMENT),
        (c.ChangeVolume(name="data", expect_revision=2, size_mib=9), Code.CONFLICT),
        (c.ChangeVolume(name="data", expect_revision=1, size_mib=7), Code.FAILED_PRECONDITION),
        (c.ChangeVolume(name="none", expect_revision=1, size_mib=9), Code.NOT_FOUND),
        (c.DeleteVolume(name="data", expect_revision=2), Code.CONFLICT),
        (c.RemoveVolume(name="data", uuid="v1"), Code.FAILED_PRECONDITION),
        (c.RemoveVolume(name="data", uuid="v0"), Code.NOT_FOUND),
        (c.ReportVolume(name="data", uuid="v0", report=READY), Code.NOT_FOUND),
        (c.ReleaseVolumes(uuid="none", config_revision=1), Code.NOT_FOUND),
        (c.CreateVm(vm=vm("a", DiskSpec(volume="none", size_mib=1))), Code.CONFLICT),
        (c.CreateVm(vm=vm("a", DiskSpec(volume="data", size_mib=7))), Code.CONFLICT),
        (c.CreateVm(vm=vm("a", cdrom_sha256="ee" * 32)), Code.CONFLICT),
    ],
)
def test_stale_or_invalid_commands_are_refused(body: c.Body, code: Code) -> None:
    assert propose(BASE, body)[1].code is code


def test_node_can_report_only_its_own_volumes() -> None:
    deleting = run(BASE, c.DeleteVolume(name="data", expect_revision=1))
    for state, body in (
        (BASE, c.ReportVolume(name="data", uuid="v1", report=READY)),
        (deleting, c.RemoveVolume(name="data", uuid="v1")),
        (attached(), c.ReleaseVolumes(uuid="u-web1", config_revision=1)),
    ):
        assert propose(state, body, proposer="n2")[1].code is Code.PERMISSION_DENIED


def test_attached_volume_cannot_be_shared_or_deleted() -> None:
    state = attached()
    other = c.CreateVm(vm=vm("web2", DiskSpec(volume="data", size_mib=8)))
    assert propose(state, other)[1].code is Code.CONFLICT
    assert propose(state, c.DeleteVolume(name="data", expect_revision=1))[1].code is (
        Code.FAILED_PRECONDITION
    )


def test_detached_volume_stays_reserved_until_the_node_releases_it() -> None:
    state = attached()
    state = run(state, change(state))
    record = state.vm("web1")
    assert record is not None
    assert (record.detaching, record.config_revision) == (("data",), 2)
    delete = c.DeleteVolume(name="data", expect_revision=1)
    assert "has not released" in propose(state, delete)[1].message
    early = c.ReleaseVolumes(uuid="u-web1", config_revision=1)
    assert propose(state, early)[1].code is Code.CONFLICT, "the report predates the detach"
    again = run(state, change(state, DiskSpec(volume="data", size_mib=8)))
    assert again.vm("web1") is not None and again.vms["u-web1"].detaching is UNSET
    free = run(state, c.ReleaseVolumes(uuid="u-web1", config_revision=2))
    assert free.vms["u-web1"].detaching is UNSET
    assert run(free, delete).volumes["data"].state is VolumeState.DELETING


def test_volume_index_follows_the_vm_and_is_rebuilt_from_a_snapshot() -> None:
    def holder(state: ClusterState) -> str | None:
        assert codec.decode(codec.encode(state)).vms_by_volume == state.vms_by_volume
        record = state.vm_by_volume("data")
        return None if record is None else record.name

    state = attached()
    assert (holder(BASE), holder(state)) == (None, "web1")
    assert holder(vm_table.remove(state, state.vms["u-web1"])) is None
    detaching = run(state, change(state))
    assert holder(detaching) == "web1"
    released = run(detaching, c.ReleaseVolumes(uuid="u-web1", config_revision=2))
    assert holder(released) is None
    assert holder(run(released, change(released, DiskSpec(volume="data", size_mib=8)))) == "web1"


def test_attaching_a_volume_does_not_scan_the_other_vms() -> None:
    def executed_lines(others: int) -> int:
        state = run(BASE, *(c.CreateVm(vm=vm(f"vm{number}")) for number in range(others)))
        tracer, previous = trace.Trace(count=True, trace=False), sys.gettrace()
        try:
            tracer.runfunc(attached, state)
        finally:
            sys.settrace(previous)
        return sum(tracer.results().counts.values())

    assert executed_lines(300) < 1.2 * executed_lines(2)


def test_volume_and_disk_sizes_stay_equal() -> None:
    state = attached()
    state = run(state, c.ChangeVolume(name="data", expect_revision=1, size_mib=9))
    assert state.vms["u-web1"].spec.disks[0].size_mib == 9
    assert (state.vms["u-web1"].revision, state.vms["u-web1"].config_revision) == (2, 1)
    state = run(state, change(state, DiskSpec(volume="data", size_mib=10)))
    assert (state.volumes["data"].size_mib, state.volumes["data"].revision) == (10, 3)
    assert state.vms["u-web1"].config_revision == 1


def test_changing_read_only_needs_a_restart() -> None:
    state = attached()
    state = run(state, change(state, DiskSpec(volume="data", size_mib=8, read_only=True)))
    record = state.vms["u-web1"]
    assert (record.config_revision, record.needs_boot_of) == (2, 2)
    state = run(state, change(state))
    assert state.vms["u-web1"].needs_boot_of == 2, "detaching needs no restart"


def test_image_in_a_cdrom_drive_cannot_be_deleted() -> None:
    disc = vm("web1", cdrom_sha256=DISC)
    disc = replace(disc, spec=replace(disc.spec, cdrom="disc:1"))
    state = run(BASE, c.CreateVm(vm=disc))
    drop = c.DropImage(name="disc", version="1")
    assert "eject" in propose(state, drop)[1].message
    state = run(state, change(state))
    assert state.vms["u-web1"].cdrom_sha256 == DISC, "an unrelated change keeps the disc"
    ejected = replace(disc.spec, cdrom="")
    state = run(state, c.ChangeVm(uuid="u-web1", expect_revision=2, spec=ejected))
    assert state.vms["u-web1"].cdrom_sha256 is UNSET
    run(state, drop)


def test_state_snapshot_encodes_volume_fields_only_if_used() -> None:
    state = run(attached(), c.ReportVolume(name="data", uuid="v1", report=READY))
    assert codec.decode(codec.encode(state)) == state
    plain = run(BASE, c.CreateVm(vm=vm("web1")), c.DeleteVolume(name="data", expect_revision=1))
    plain = run(plain, c.RemoveVolume(name="data", uuid="v1"))
    assert not any(word in codec.encode(plain) for word in (b"volumes", b"disks", b"cdrom"))
    assert codec.decode(codec.encode(plain)) == plain
