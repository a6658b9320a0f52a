"""The rules of `apply`: refusals, idempotent requests, and determinism."""

from __future__ import annotations

import typing

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import (
    ImageRecord,
    NodeRecord,
    Outcome,
    TokenRecord,
    VmRecord,
    VmReport,
)
from blixard.model.syntax import request_id as ids
from blixard.model.vm import NicSpec, Power, PowerAction, VmSpec, VmState
from blixard.state import codec
from blixard.state.apply import UnknownLevel, apply
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from blixard.state.replay_levels import TOKEN_NAMES_LEVEL
from blixard.state.results import FUTURE_SLACK_MS, REFUSE_EVICTED_FROM_LEVEL, earliest_accepted_ms
from blixard.state.tables import vms as vm_table

SHA = "ab" * 32
WINDOW_MS = 1000


def command(body: c.Body, at_ms: int = 1, proposer: str = "n1", **extra: typing.Any) -> c.Command:
    return c.Command(level=1, at_ms=at_ms, proposer=proposer, body=body, **extra)


def run(state: ClusterState, *bodies: c.Body, **extra: typing.Any) -> ClusterState:
    for body in bodies:
        state, outcome = apply(state, command(body, **extra))
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, **extra: typing.Any) -> Outcome:
    """Apply a command that must be refused and must change nothing but the clock."""
    after, outcome = apply(state, command(body, **extra))
    assert outcome.code is not None
    assert codec.encode(replace(after, clock_ms=0)) == codec.encode(replace(state, clock_ms=0))
    return outcome


def vm(name: str = "web1", uuid: str = "u1", **extra: typing.Any) -> VmRecord:
    spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=128)
    return VmRecord(
        name=name,
        uuid=uuid,
        spec=extra.pop("spec", spec),
        node="n1",
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        **extra,
    )


def image(version: str = "1", sha: str = SHA, **extra: typing.Any) -> ImageRecord:
    return ImageRecord(
        name="tiny",
        version=version,
        sha256=sha,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=1,
        **extra,
    )


@pytest.fixture
def base() -> ClusterState:
    return run(
        ClusterState(),
        c.Initialise(cluster_id="c1", result_window_ms=WINDOW_MS),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image(holders=("n1",))),
    )


def change(state: ClusterState, **extra: typing.Any) -> c.ChangeVm:
    record = state.vms["u1"]
    spec = replace(record.spec, **extra.pop("spec", {}))
    return c.ChangeVm(uuid="u1", expect_revision=record.revision, spec=spec, **extra)


def test_created_vm_is_stored_with_its_creation_time(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()), at_ms=50)
    record = state.vm("web1")
    assert record is not None
    assert (record.created_at_ms, record.state) == (50, VmState.CREATING)


@pytest.mark.parametrize(
    ("record", "code", "field"),
    [
        (vm(uuid="u2"), Code.ALREADY_EXISTS, "spec.name"),
        (vm(name="web2"), Code.CONFLICT, ""),
        (replace(vm("web2", "u2"), image_sha256="cd" * 32), Code.CONFLICT, "spec.image"),
        (replace(vm("web2", "u2"), node="n9"), Code.CONFLICT, ""),
        (
            vm("web2", "u2", spec=VmSpec(name="web2", memory_mib=1025)),
            Code.RESOURCE_EXHAUSTED,
            "spec.memory_mib",
        ),
        (vm("web2", "u2", deleting=True), Code.INVALID_ARGUMENT, ""),
    ],
)
def test_invalid_vm_creation_is_refused(
    base: ClusterState, record: VmRecord, code: Code, field: str
) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    outcome = refused(state, c.CreateVm(vm=record))
    assert (outcome.code, outcome.field) == (code, field)


def test_change_decided_on_an_old_revision_conflicts(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    stale = change(state, power=Power.RUNNING)
    state = run(state, change(state, spec={"description": "new"}))
    assert refused(state, stale).code is Code.CONFLICT


def test_removal_decided_on_an_old_revision_conflicts(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    state = run(state, change(state, power=Power.RUNNING))
    stale = c.DeleteVm(uuid="u1", stop_force=False, stop_timeout_seconds=1, expect_revision=1)
    assert refused(state, stale).code is Code.CONFLICT
    assert run(state, replace(stale, expect_revision=2)).vms["u1"].deleting
    assert run(state, replace(stale, expect_revision=0)).vms["u1"].deleting


def test_only_fields_that_need_a_reboot_set_reboot_required(base: ClusterState) -> None:
    state = run(
        base,
        c.CreateVm(vm=vm()),
        change_power := c.ChangeVm(
            uuid="u1", expect_revision=1, spec=vm().spec, power=Power.RUNNING
        ),
    )
    assert change_power.power is Power.RUNNING
    running = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1)
    state = run(state, c.ReportVm(uuid="u1", report=running))
    state = run(state, change(state, spec={"description": "new"}))
    assert not state.vms["u1"].reboot_required
    state = run(state, change(state, spec={"memory_mib": 256}))
    assert state.vms["u1"].reboot_required


@pytest.mark.parametrize(
    ("boot", "reboot", "config", "expected"),
    [
        (0, msgspec.UNSET, 2, False),  # off
        (2, msgspec.UNSET, 2, False),
        (1, msgspec.UNSET, 2, True),
        (2, 2, 3, False),  # revision 3 was applied live
        (1, 2, 3, True),  # revision 2 needs a reboot
    ],
)
def test_reboot_is_required_if_the_guest_booted_before_a_change_that_needs_it(
    boot: int, reboot: int | msgspec.UnsetType, config: int, expected: bool
) -> None:
    report = VmReport(state=VmState.RUNNING, boot_revision=boot)
    record = replace(vm(), report=report, reboot_revision=reboot, config_revision=config)
    assert record.reboot_required is expected


@pytest.mark.parametrize(
    "spec", [{"image": "other"}, {"disk_mib": 9}, {"user_data": "x"}, {"name": "web9"}]
)
def test_changing_an_immutable_field_is_refused_with_its_name(
    base: ClusterState, spec: dict[str, typing.Any]
) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    outcome = refused(state, change(state, spec=spec))
    assert outcome.code is Code.FAILED_PRECONDITION
    assert outcome.field == f"spec.{next(iter(spec))}"


def test_disk_grows_and_never_shrinks(base: ClusterState) -> None:
    spec = VmSpec(name="web1", image="tiny:1", memory_mib=128, disk_mib=1)
    state = run(base, c.CreateVm(vm=vm(spec=spec)))
    state = run(state, change(state, spec={"description": "x"}))
    assert state.vms["u1"].disk_bytes == 1, "an unrelated change does not round the size up"
    assert refused(state, change(state, spec={"disk_mib": 9})).field == "spec.disk_mib"
    state = run(state, change(state, spec={"disk_mib": 9}, disk_bytes=9 * 2**20))
    record = state.vms["u1"]
    assert (record.disk_bytes, record.config_revision) == (9 * 2**20, 1)
    outcome = refused(state, change(state, spec={"disk_mib": 8}, disk_bytes=8 * 2**20))
    assert (outcome.code, outcome.field) == (Code.FAILED_PRECONDITION, "spec.disk_mib")


def test_state_is_transitional_until_the_node_reports(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    off = VmReport(state=VmState.STOPPED)
    state = run(state, c.ReportVm(uuid="u1", report=off))
    state = run(state, change(state, power=Power.RUNNING))
    assert state.vms["u1"].state is VmState.STARTING
    done = VmReport(state=VmState.RUNNING, power_generation=1)
    state = run(state, c.ReportVm(uuid="u1", report=done))
    assert state.vms["u1"].state is VmState.RUNNING
    state = run(state, change(state, power=Power.STOPPED))
    assert state.vms["u1"].state is VmState.STOPPING


def test_restart_takes_two_generations_and_the_next_request_clears_the_action(
    base: ClusterState,
) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    running = VmReport(state=VmState.RUNNING)
    state = run(state, c.ReportVm(uuid="u1", report=running))
    restart = change(state, power=Power.RUNNING, action=PowerAction.RESTART)
    state = run(state, restart)
    record = state.vms["u1"]
    assert (record.power_generation, record.action) == (2, PowerAction.RESTART)
    assert record.state is VmState.STARTING
    assert codec.decode(codec.encode(state)).vms["u1"] == record
    state = run(state, c.ReportVm(uuid="u1", report=replace(running, power_generation=1)))
    assert not state.vms["u1"].settled, "the stop is only the first half"
    state = run(state, change(state, power=Power.PAUSED))
    assert (state.vms["u1"].power_generation, state.vms["u1"].action) == (3, msgspec.UNSET)
    assert state.vms["u1"].state is VmState.RUNNING, "it runs until it is paused"


def test_deletion_is_requested_then_confirmed_by_the_vms_node(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    assert refused(state, c.RemoveVm(uuid="u1")).code is Code.FAILED_PRECONDITION
    order = c.DeleteVm(uuid="u1", stop_force=False, stop_timeout_seconds=5)
    state = run(state, order, order)
    assert state.vms["u1"].state is VmState.DELETING
    refusal = refused(state, change(state, power=Power.RUNNING))
    assert refusal.code is Code.FAILED_PRECONDITION
    again = refused(state, c.CreateVm(vm=vm(uuid="u2")))
    assert "is being deleted" in again.message
    assert refused(state, c.RemoveVm(uuid="u1"), proposer="n2").code is Code.PERMISSION_DENIED
    state = run(state, c.RemoveVm(uuid="u1"))
    assert state.vm("web1") is None
    run(state, c.CreateVm(vm=vm(uuid="u2")))


def test_only_the_vms_node_reports_and_only_legal_transitions(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    report = c.ReportVm(uuid="u1", report=VmReport(state=VmState.STOPPED))
    assert refused(state, report, proposer="n2").code is Code.PERMISSION_DENIED
    state = run(state, report)
    back = c.ReportVm(uuid="u1", report=VmReport(state=VmState.CREATING))
    assert refused(state, back).code is Code.FAILED_PRECONDITION
    invented = c.ReportVm(uuid="u1", report=VmReport(state=VmState.STOPPED, power_generation=7))
    assert refused(state, invented).code is Code.INVALID_ARGUMENT


def test_image_content_is_immutable_but_metadata_and_replica_nodes_are_not(
    base: ClusterState,
) -> None:
    outcome = refused(base, c.PutImage(image=image(sha="cd" * 32)))
    assert (outcome.code, outcome.field) == (Code.ALREADY_EXISTS, "version")
    state = run(base, c.PutImage(image=image(metadata={"os": "debian"})))
    record = state.images["tiny:1"]
    assert (record.metadata, record.holders) == ({"os": "debian"}, ("n1",))
    foreign = c.PutImage(image=image(holders=("n2",)))
    assert refused(base, foreign).code is Code.PERMISSION_DENIED


def test_image_in_use_cannot_be_deleted(base: ClusterState) -> None:
    state = run(base, c.CreateVm(vm=vm()))
    drop = c.DropImage(name="tiny", version="1")
    outcome = refused(state, drop)
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "web1" in outcome.message
    renamed = run(state, c.PutImage(image=image("2")), drop)
    assert set(renamed.images) == {"tiny:2"}
    assert refused(renamed, c.DropImage(name="tiny", version="9")).code is Code.NOT_FOUND


def test_token_ids_are_unique_and_revocation_is_idempotent(base: ClusterState) -> None:
    token = TokenRecord(id="a", name="ci", role=Role.VIEWER, secret_sha256=SHA, created_at_ms=1)
    state = run(base, c.CreateToken(token=token))
    assert refused(state, c.CreateToken(token=token)).code is Code.ALREADY_EXISTS
    state = run(state, c.RevokeToken(id="a"), c.RevokeToken(id="a"))
    assert state.tokens["a"].revoked
    assert refused(state, c.RevokeToken(id="b")).code is Code.NOT_FOUND


def test_names_of_valid_tokens_are_unique(base: ClusterState) -> None:
    first = TokenRecord(id="a", name="ci", role=Role.VIEWER, secret_sha256=SHA, created_at_ms=1)
    second = c.CreateToken(token=replace(first, id="b"))

    def create_second(
        state: ClusterState, at_ms: int = 1, level: int = TOKEN_NAMES_LEVEL
    ) -> Outcome:
        return apply(state, replace(command(second, at_ms), level=level)).outcome

    state = run(base, c.CreateToken(token=first))
    assert (create_second(state).code, create_second(state).field) == (Code.ALREADY_EXISTS, "name")
    assert create_second(run(state, c.RevokeToken(id="a"))).code is None
    brief = run(base, c.CreateToken(token=replace(first, expires_at_ms=50)))
    assert [create_second(brief, at_ms).code for at_ms in (49, 50)] == [Code.ALREADY_EXISTS, None]
    assert create_second(state, level=TOKEN_NAMES_LEVEL - 1).code is None, (
        "older levels are unchanged"
    )


def test_repeated_request_returns_the_stored_result(base: ClusterState) -> None:
    request = {"request_id": "r1", "digest": "d1", "memo": b"m"}
    first_state, first = apply(base, command(c.CreateVm(vm=vm()), **request))
    again_state, again = apply(first_state, command(c.CreateVm(vm=vm(uuid="u2")), **request))
    assert first == again == Outcome(key="u1", memo=b"m")
    assert set(again_state.vms) == {"u1"}
    other = {**request, "digest": "d2"}
    outcome = refused(first_state, c.CreateVm(vm=vm("web2", "u2")), **other)
    assert (outcome.code, outcome.field) == (Code.INVALID_ARGUMENT, "request_id")


def test_refusals_are_stored_but_conflicts_are_not(base: ClusterState) -> None:
    state, outcome = apply(
        base, command(c.DropImage(name="x", version="1"), request_id="r1", digest="d")
    )
    assert outcome.code is Code.NOT_FOUND
    assert state.results["r1"].outcome == outcome
    missing = replace(vm(), node="n9")
    state, outcome = apply(base, command(c.CreateVm(vm=missing), request_id="r2", digest="d"))
    assert outcome.code is Code.CONFLICT
    assert "r2" not in state.results


def test_results_are_evicted_after_the_window(base: ClusterState) -> None:
    drop = c.DropImage(name="x", version="1")
    state, _ = apply(base, command(drop, at_ms=10, request_id="r1", digest="d"))
    edge = 10 + WINDOW_MS + FUTURE_SLACK_MS
    kept, _ = apply(state, command(drop, at_ms=edge, request_id="r2", digest="d"))
    assert set(kept.results) == {"r1", "r2"}
    gone, _ = apply(kept, command(drop, at_ms=edge + 1, request_id="r3", digest="d"))
    assert set(gone.results) == {"r2", "r3"}
    assert list(gone.result_order) == ["r2", "r3"]


def test_eviction_time_is_tracked_from_level_2_on(base: ClusterState) -> None:
    drop = c.DropImage(name="x", version="1")

    def after(state: ClusterState, at_ms: int, request_id: str, level: int = 2) -> ClusterState:
        entry = command(drop, at_ms=at_ms, request_id=request_id, digest="d")
        return apply(state, replace(entry, level=level)).state

    day = 86_400_000
    old = after(base, 10, "r1", level=1)
    assert old.evicted_ms is msgspec.UNSET
    assert earliest_accepted_ms(old, 0) == 10 - WINDOW_MS
    new = after(after(base, 10, "r1"), 20, "r2")
    assert (new.evicted_ms, earliest_accepted_ms(new, 0)) == (0, 0), "nothing was evicted"
    # After a clock jump, the eviction time is that of the evicted result, not of the clock.
    ahead = after(new, day, "r3")
    assert (set(ahead.results), ahead.clock_ms, ahead.evicted_ms) == ({"r3"}, day, 20)
    assert earliest_accepted_ms(ahead, 0) == 20 + FUTURE_SLACK_MS + 1
    back = after(ahead, 30, "r4")
    assert (set(back.results), back.evicted_ms) == ({"r3", "r4"}, 20)
    assert codec.decode(codec.encode(back)).evicted_ms == 20
    # Level 1 does not track evictions, so everything older than its window counts as evicted.
    upgraded = after(after(old, day, "r5", level=1), day, "r6")
    assert upgraded.evicted_ms == day - WINDOW_MS - FUTURE_SLACK_MS
    assert earliest_accepted_ms(upgraded, 0) == day - WINDOW_MS + 1


def test_request_is_not_applied_again_after_its_result_is_evicted(
    base: ClusterState,
) -> None:
    def at(at_ms: int, body: c.Body, request_id: str) -> c.Command:
        return replace(
            command(body, at_ms=at_ms, request_id=request_id, digest="d"),
            level=REFUSE_EVICTED_FROM_LEVEL,
        )

    day, drop = 86_400_000, c.DropImage(name="x", version="1")
    create = at(10, c.CreateVm(vm=vm()), ids.new(10, bytes(10)))
    state, first = apply(base, create)
    assert first.code is None
    # The request is in the log twice, around a command from a node whose clock is ahead.
    ahead, _ = apply(state, at(day, drop, ids.new(day, bytes(10))))
    assert create.request_id not in ahead.results
    again, outcome = apply(ahead, create)
    assert (outcome.code, outcome.field) == (Code.FAILED_PRECONDITION, "request_id")
    assert again == ahead
    later = at(
        day,
        c.DeleteVm(uuid="u1", stop_force=False, stop_timeout_seconds=1),
        ids.new(day, b"x" * 10),
    )
    assert apply(ahead, later).outcome.code is None


def test_clock_never_goes_back(base: ClusterState) -> None:
    state = run(base, c.RevokeToken(id="a"), at_ms=90) if "a" in base.tokens else base
    state, _ = apply(state, command(c.DropImage(name="x", version="1"), at_ms=90))
    state, _ = apply(state, command(c.DropImage(name="x", version="1"), at_ms=40))
    assert state.clock_ms == 90


def test_command_of_a_newer_level_halts_the_state_machine(base: ClusterState) -> None:
    newer = replace(command(c.RevokeToken(id="a")), level=c.FEATURE_LEVEL + 1)
    with pytest.raises(UnknownLevel, match="install the version"):
        apply(base, newer)


def test_command_encoding_round_trips() -> None:
    sent = command(c.CreateVm(vm=vm()), request_id="r", digest="d", memo=b"\0")
    assert c.decode(c.encode(sent)) == sent
    with pytest.raises(msgspec.DecodeError):
        c.decode(c.encode(sent)[:-1])


def test_snapshot_holds_every_table() -> None:
    tables = set(ClusterState.__struct_fields__)
    stored = set(codec.Snapshot.__struct_fields__)
    indexes = {
        *(
            "vm_names",
            "vms_by_node",
            "macs",
            "addresses",
            "clones",
            "loads",
            "groups",
            "memory_usage",
            "failover_demand",
            "device_users_by_node",
            "core_users_by_node",
        ),
        *("armed_by_node", "vms_by_volume", "replicas_by_node", "result_order", "vm_writes"),
    }
    assert tables - stored == indexes
    assert stored - tables == {"format"}


_NAMES = st.sampled_from(["a", "b", "c"])
_BODIES = st.one_of(
    st.builds(lambda n: c.CreateVm(vm=vm(n, f"u-{n}")), _NAMES),
    st.builds(lambda n: c.DeleteVm(uuid=f"u-{n}", stop_force=True, stop_timeout_seconds=0), _NAMES),
    st.builds(lambda n: c.RemoveVm(uuid=f"u-{n}"), _NAMES),
    st.builds(
        lambda n, r, p, a: c.ChangeVm(
            uuid=f"u-{n}", expect_revision=r, spec=vm(n).spec, power=p, action=a
        ),
        _NAMES,
        st.integers(1, 3),
        st.sampled_from(Power),
        st.none() | st.sampled_from(PowerAction),
    ),
    st.builds(
        lambda n, s, g: c.ReportVm(uuid=f"u-{n}", report=VmReport(state=s, power_generation=g)),
        _NAMES,
        st.sampled_from(VmState),
        st.integers(0, 2),
    ),
    st.builds(lambda v: c.PutImage(image=image(v)), st.sampled_from("123")),
    st.builds(lambda v: c.DropImage(name="tiny", version=v), st.sampled_from("123")),
)


@settings(max_examples=200, deadline=None)
@given(
    st.lists(st.tuples(_BODIES, st.sampled_from(["", "r1", "r2"]), st.integers(0, 400_000))),
    st.integers(0, 20),
)
def test_replay_and_snapshots_agree(history: list[tuple[c.Body, str, int]], cut: int) -> None:
    entries = [
        c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image()),
    ]
    payloads = [c.encode(command(body)) for body in entries] + [
        c.encode(command(body, at_ms=at, request_id=request, digest=str(type(body))))
        for body, request, at in history
    ]
    straight, restored = StateMachine(), StateMachine()
    for index, payload in enumerate(payloads, 1):
        first = straight.apply(index, payload)
        assert restored.apply(index, payload) == first
        if index == cut:
            restored.restore(restored.decode(b"".join(straight.snapshot())), index)
    assert codec.digest(straight.state) == codec.digest(restored.state)
    assert straight.state == vm_table.with_all_vms(straight.state, straight.state.vms.values())
    assert {vm.uuid for vm in straight.state.vms_on("n1")} == set(straight.state.vms)


def test_duplicate_macs_are_accepted_only_in_an_old_log() -> None:
    state = run(
        ClusterState(),
        c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image()),
    )
    nics = (NicSpec(mac="52:54:00:00:00:01"),)
    bodies = [
        c.CreateVm(vm=vm(name, uuid, spec=replace(vm().spec, name=name, nics=nics)))
        for name, uuid in (("web1", "u1"), ("web2", "u2"))
    ]
    old = run(state, *bodies)
    assert dict(old.macs.items()) == {nics[0].mac: ("u1", "u2")}
    assert dict(codec.decode(codec.encode(old)).macs.items()) == dict(old.macs.items())
    new = run(state, bodies[0])
    again = replace(command(bodies[1]), level=2)
    after, outcome = apply(new, again)
    assert (outcome.code, outcome.field) == (Code.CONFLICT, "spec.nics")
    assert dict(after.macs.items()) == {nics[0].mac: ("u1",)}
    gone = run(
        after,
        c.DeleteVm(uuid="u1", stop_force=True, stop_timeout_seconds=0),
        c.RemoveVm(uuid="u1"),
    )
    assert not gone.macs
    assert apply(gone, again).outcome.code is None


def test_interfaces_change_from_level_two_on() -> None:
    spec = replace(vm().spec, nics=(NicSpec(mac="52:54:00:00:00:01"),))
    state = run(
        ClusterState(),
        c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS),
        c.PutNode(node=NodeRecord(name="n1", memory_mib=1024)),
        c.PutImage(image=image()),
        c.CreateVm(vm=vm(spec=spec)),
    )
    moved = replace(spec, nics=(NicSpec(network="nat", mac="52:54:00:00:00:02"),))
    body = c.ChangeVm(uuid="u1", expect_revision=1, spec=moved)
    assert refused(state, body).field == "spec.nics"
    state, outcome = apply(state, replace(command(body), level=2))
    assert outcome.code is None
    record = state.vms["u1"]
    assert (record.config_revision, record.needs_boot_of) == (2, 1), "applied live"
    assert dict(state.macs.items()) == {"52:54:00:00:00:02": ("u1",)}
