"""ApplyVm is idempotent, and a dry run predicts its result."""

from __future__ import annotations

import os

import hypothesis.strategies as st
import yaml
from hypothesis import assume, given, reject, settings
from msgspec import to_builtins
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.placement import PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmReport
from blixard.model.standby import Protect
from blixard.model.syntax import validate
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, VmSpec, VmState
from blixard.model.vm_fields import FIELDS, SETTINGS
from blixard.model.volume import VolumeRecord
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm, VmPlan, given_fields
from blixard.security.secretbox import SecretBox
from blixard.services.base.generated_values import with_generated_values
from blixard.services.views.records import vm_yaml
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState

BOX = SecretBox(bytes(32))
SHA = {"1": "ab" * 32, "2": "cd" * 32}


def run(state: ClusterState, body: c.Body) -> ClusterState:
    body = with_generated_values(body, BOX, os.urandom)
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=state.clock_ms + 1, proposer="n1", body=body)
    state, outcome = apply(state, command)
    assert outcome.code is None, outcome
    return state


def image(version: str) -> ImageRecord:
    return ImageRecord(
        name="tiny",
        version=version,
        sha256=SHA[version],
        format=ImageFormat.RAW,
        size_bytes=700,
        virtual_size_bytes=1024,
        holders=("n1",),
    )


BASE = ClusterState(level=c.FEATURE_LEVEL)
for body in (
    c.Initialise(cluster_id="c1", result_window_ms=1000),
    c.PutNode(node=NodeRecord(name="n1", memory_mib=4096)),
    c.PutImage(image=image("1")),
    c.PutImage(image=image("2")),
    c.CreateVolume(volume=VolumeRecord(name="old", uuid="v1", node="n1", size_mib=5)),
):
    BASE = run(BASE, body)

macs = st.sampled_from(["", "52:54:00:00:00:01"])
networks = st.sampled_from(["user", "nat", "lan"])
disks = st.builds(
    DiskSpec,
    volume=st.sampled_from(["old", "new", "other"]),
    size_mib=st.sampled_from([0, 4, 5, 6]),
    read_only=st.booleans(),
)
specs = st.builds(
    VmSpec,
    name=st.just("web1"),
    description=st.sampled_from(["", "a", "b"]),
    labels=st.sampled_from([{}, {"a": "1"}]),
    image=st.sampled_from(["", "tiny", "tiny:1", "tiny:2", "sha256:" + SHA["2"]]),
    vcpus=st.integers(0, 2),
    memory_mib=st.sampled_from([0, 64, 1024]),
    disk_mib=st.sampled_from([0, 1, 9]),
    nics=st.lists(st.builds(NicSpec, network=networks, mac=macs), max_size=3).map(tuple),
    hostname=st.sampled_from(["", "web1", "other"]),
    user_data=st.sampled_from(["", "secret"]),
    disks=st.lists(disks, max_size=2).map(tuple),
    cdrom=st.sampled_from(["", "tiny", "tiny:1", "sha256:" + SHA["2"], "none"]),
    placement=st.sampled_from([PlacementSpec(), PlacementSpec(apart=("web", "db"))]),
    protect=st.builds(Protect, copies=st.integers(0, 2), every_seconds=st.sampled_from([0, 60, 5])),
)
masks = st.just(()) | st.lists(
    st.sampled_from([row.name for row in FIELDS if row.name != "name"]), unique=True
).map(tuple)


@st.composite
def desired_vms(draw: st.DrawFn) -> DesiredVm:
    spec = draw(specs)
    given = given_fields(spec, draw(masks))
    try:
        validate.vm_spec(spec, given)
    except BlixardError:
        reject()
    return DesiredVm(
        spec=spec,
        given=given,
        state=draw(st.sampled_from(DesiredState)),
        force=draw(st.booleans()),
        stop_timeout_seconds=30,
        user_data=BOX.fingerprint(spec.user_data),
    )


reports = st.builds(
    VmReport,
    state=st.sampled_from(
        [
            VmState.RUNNING,
            VmState.STOPPED,
            VmState.PAUSED,
            VmState.FAILED,
            VmState.UNKNOWN,
            VmState.CREATING,
        ]
    ),
    boot_revision=st.integers(0, 1),
)


def try_plan(state: ClusterState, desired: DesiredVm) -> VmPlan | None:
    """Return the plan, or None if the request is refused."""
    try:
        return plan_vm(state, desired)
    except BlixardError as error:
        assert error.message
        return None


@st.composite
def states(draw: st.DrawFn) -> ClusterState:
    """Generate the state after a few requests, whose power changes may still be pending."""
    state = BASE
    for _ in range(draw(st.integers(0, 3))):
        planned = try_plan(state, draw(desired_vms()))
        if planned is None or planned.body is None:
            continue
        state = run(state, planned.body)
        record = state.vm("web1")
        if record is not None and draw(st.booleans()):
            # The report either completes the newest power request or leaves it pending.
            done = record.power_generation - draw(st.integers(0, 1))
            report = replace(draw(reports), power_generation=max(done, 0))
            if report.state is VmState.CREATING and record.report.state is not VmState.CREATING:
                continue
            state = run(state, c.ReportVm(uuid=record.uuid, report=report))
    return state


@settings(deadline=None)  # a slow machine is not a failure
@given(state=states(), desired=desired_vms())
def test_apply_is_idempotent_and_matches_its_dry_run(
    state: ClusterState, desired: DesiredVm
) -> None:
    dry, actual = try_plan(state, desired), try_plan(state, desired)
    assume(dry is not None and actual is not None)
    assert dry is not None and actual is not None
    changed = actual.body is not None
    assert (dry.body is not None) == changed
    assert (dry.before, dry.after, dry.actions, dry.reboot_required) == (
        actual.before,
        actual.after,
        actual.actions,
        actual.reboot_required,
    )
    assert "secret" not in vm_yaml(dry.before) + vm_yaml(dry.after) + repr(dry.actions)
    if not changed:
        assert (actual.before == actual.after, actual.actions) == (True, ())
        return
    assert actual.body is not None
    assert actual.actions
    after = run(state, actual.body)
    if desired.state is DesiredState.ABSENT:
        assert actual.after is None
    elif (record := after.vm("web1")) is not None:
        defaults = {row.name: row.empty for row in SETTINGS}
        shown = defaults | yaml.safe_load(vm_yaml(actual.after))  # default hardware is not shown
        for row in FIELDS:
            if row.name not in {"user_data", "nics", "disks", "placement", "protect"}:
                assert shown[row.name] == getattr(record.spec, row.name)
        assert Protect(**shown.get("protect", {})) == record.spec.protect
        apart = record.spec.placement.apart
        assert shown["placement"] == ({"apart": ["db", "web"]} if apart else {})
        assert shown["disks"] == to_builtins(list(record.spec.disks))
        for disk in record.spec.disks:
            assert after.volumes[disk.volume].size_mib == disk.size_mib > 0
        assert [nic["mac"] for nic in shown["nics"]] == [nic.mac for nic in record.spec.nics]
        assert all(nic.mac for nic in record.spec.nics)
    again = try_plan(after, desired)
    assert again is not None
    if desired.state is DesiredState.RESTARTED:
        assert "restart" in again.actions, "every restart request restarts the VM"
        return
    assert (again.body, again.actions, again.before == again.after) == (None, (), True)


@settings(deadline=None)  # a slow machine is not a failure
@given(desired=desired_vms())
def test_two_vms_never_share_a_generated_mac(desired: DesiredVm) -> None:
    first = try_plan(BASE, desired)
    assume(first is not None and isinstance(first.body, c.CreateVm))
    assert first is not None and first.body is not None
    state = run(BASE, first.body)
    other = replace(desired.spec, name="web2", nics=(), disks=())
    given_names = desired.given - {"nics", "disks", "placement"}
    second = try_plan(state, DesiredVm(spec=other, given=given_names, state=desired.state))
    assert second is not None and second.body is not None
    macs = [nic.mac for vm in run(state, second.body).vms.values() for nic in vm.spec.nics]
    generated = [mac for mac in macs if mac != "52:54:00:00:00:01"]
    assert len(set(generated)) == len(generated)
