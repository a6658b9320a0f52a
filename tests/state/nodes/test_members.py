"""State rules for membership: joining, role changes, and removal of a node with its data."""

from __future__ import annotations

import typing

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import VOTERS_MAX, EnrolmentRecord, MemberRecord, MemberRole
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord
from blixard.model.vm import NicSpec, VmSpec
from blixard.model.volume import VolumeRecord
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import MEMBERS_LEVEL

LEVEL = MEMBERS_LEVEL
HOUR_MS = 3_600_000
VOTER, LEARNER = MemberRole.VOTER, MemberRole.LEARNER


def propose(
    state: ClusterState, body: c.Body, *, proposer: str = "n1", at_ms: int = 1, level: int = LEVEL
) -> tuple[ClusterState, Outcome]:
    command = c.Command(level=level, at_ms=at_ms, proposer=proposer, body=body)
    applied = apply(state, command)
    return applied.state, applied.outcome


def run(state: ClusterState, *bodies: c.Body, **extra: typing.Any) -> ClusterState:
    for body in bodies:
        state, outcome = propose(state, body, **extra)
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, **extra: typing.Any) -> Outcome:
    """Apply a command that must be refused and must change nothing but the clock."""
    after, outcome = propose(state, body, **extra)
    assert outcome.code is not None
    assert codec.encode(replace(after, clock_ms=0)) == codec.encode(replace(state, clock_ms=0))
    return outcome


def admit(
    number: int, token: str = "", role: MemberRole = LEARNER, *, name: str = "", level: int = LEVEL
) -> c.AdmitMember:
    member = MemberRecord(name=name or f"n{number}", id=number, role=role)
    return c.AdmitMember(member=member, enrolment=token, level=level)


def token(name: str, role: MemberRole = LEARNER, uses: int = 1) -> c.CreateEnrolment:
    return c.CreateEnrolment(
        enrolment=EnrolmentRecord(
            id=name,
            secret_sha256="ab" * 32,
            role=role,
            uses_left=uses,
            created_at_ms=1,
            expires_at_ms=HOUR_MS,
        )
    )


def founded(*bodies: c.Body) -> ClusterState:
    initialise = c.Initialise(cluster_id="c", result_window_ms=1000)
    return run(ClusterState(), initialise, admit(1, role=VOTER), *bodies)


def test_new_cluster_has_the_level_of_its_first_command_and_one_voter() -> None:
    state = founded()
    assert (state.level, [voter.name for voter in state.voters()]) == (LEVEL, ["n1"])
    assert codec.decode(codec.encode(state)) == state
    # Only the first node joins without a token.
    assert refused(state, admit(2)).code is Code.UNAUTHENTICATED


def test_enrolment_token_enforces_its_role_uses_expiry_and_revocation() -> None:
    state = founded(token("two", uses=2))
    assert refused(state, admit(2, "other")).message.startswith("this cluster does not know")
    assert refused(state, admit(2, "two", VOTER)).field == "role"
    assert "expired" in refused(state, admit(2, "two"), at_ms=HOUR_MS).message
    state = run(state, admit(2, "two"), admit(3, "two"))
    assert "used up" in refused(state, admit(4, "two")).message
    state = run(state, token("one"), c.RevokeEnrolment(id="one"), c.RevokeEnrolment(id="one"))
    assert "revoked" in refused(state, admit(4, "one")).message
    assert refused(state, c.RevokeEnrolment(id="none")).code is Code.NOT_FOUND
    assert refused(state, token("one")).code is Code.ALREADY_EXISTS


def test_multi_use_token_cannot_admit_voters() -> None:
    outcome = refused(founded(), token("many", VOTER, 2))
    assert (outcome.code, outcome.field) == (Code.INVALID_ARGUMENT, "role")
    assert refused(founded(), token("none", uses=0)).field == "uses"


def test_node_names_and_ids_are_unique() -> None:
    state = founded(token("t", uses=9))
    state = run(state, admit(2, "t"))
    assert refused(state, admit(3, "t", name="n2")).code is Code.ALREADY_EXISTS
    assert refused(state, admit(2, "t", name="n3")).code is Code.CONFLICT
    assert refused(state, admit(2**53, "t")).field == "id"
    state = run(state, c.RemoveMember(name="n2", id=2))
    assert refused(state, admit(2, "t")).code is Code.CONFLICT, "an ID is never reused"
    state = run(state, admit(5, "t", name="n2"))
    assert refused(state, c.RemoveMember(name="n2", id=2)).code is Code.CONFLICT


def test_host_with_an_older_feature_level_is_refused() -> None:
    state = replace(founded(token("t")), level=LEVEL + 1)
    outcome = refused(state, admit(2, "t"))
    assert (outcome.code, "feature level" in outcome.message) == (Code.FAILED_PRECONDITION, True)


def test_cluster_has_between_one_and_seven_voters() -> None:
    state = founded(token("t", uses=9), *(admit(number, "t") for number in range(2, 10)))
    for body in (c.ChangeMember(name="n1", role=LEARNER), c.RemoveMember(name="n1", id=1)):
        assert "only voter" in refused(state, body).message
    promote = [c.ChangeMember(name=f"n{n}", role=VOTER) for n in range(2, VOTERS_MAX + 2)]
    state = run(state, *promote[:-1], promote[0])
    assert refused(state, promote[-1]).field == "role"
    state = run(state, c.ChangeMember(name="n1", role=LEARNER), promote[-1])
    assert refused(run(state, token("v", VOTER)), admit(20, "v", VOTER)).field == "role"
    state = run(state, c.ChangeMember(name="n1", address="n1:7002"))
    assert (state.members["n1"].address, state.members["n1"].role) == ("n1:7002", LEARNER)


def test_node_without_a_requested_role_joins_as_voter_up_to_the_limit_then_as_agent() -> None:
    state = founded()
    for number in range(2, VOTERS_MAX + 3):
        record = replace(token(f"t{number}", VOTER).enrolment, or_agent=True)
        state = run(state, c.CreateEnrolment(enrolment=record), admit(number, f"t{number}", VOTER))
    roles = [member.role for member in sorted(state.members.values(), key=lambda member: member.id)]
    assert roles == [VOTER] * VOTERS_MAX + [MemberRole.AGENT] * 2
    assert codec.decode(codec.encode(state)) == state
    state = run(state, c.ChangeMember(name="n1", role=MemberRole.AGENT))
    state = run(state, c.ChangeMember(name="n9", role=VOTER))
    assert refused(state, c.ChangeMember(name="n8", role=VOTER)).field == "role"


def with_data() -> ClusterState:
    """Return a state in which n2 has a VM, a volume, an image of its own and a shared image."""

    def image(version: str, *holders: str) -> ImageRecord:
        return ImageRecord(
            name="tiny",
            version=version,
            sha256=version * 64,
            format=ImageFormat.RAW,
            size_bytes=1,
            virtual_size_bytes=1,
            holders=holders,
        )

    vm = VmRecord(
        name="web1",
        uuid="u1",
        spec=VmSpec(name="web1", memory_mib=1, nics=(NicSpec(mac="52:54:00:00:00:01"),)),
        node="n2",
        image="tiny:1",
        image_sha256="1" * 64,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
    )
    state = founded(token("t"), admit(2, "t"))
    state = run(state, c.PutNode(node=NodeRecord(name="n1")), c.PutImage(image=image("2", "n1")))
    return run(
        state,
        c.PutNode(node=NodeRecord(name="n2", memory_mib=1)),
        c.PutImage(image=image("1", "n2")),
        c.PutImage(image=image("2", "n2")),
        c.CreateVm(vm=vm),
        c.CreateVolume(volume=VolumeRecord(name="v", uuid="u2", node="n2", size_mib=1)),
        proposer="n2",
    )


def test_removing_a_node_with_unreplicated_data_requires_data_lost() -> None:
    state = with_data()
    outcome = refused(state, c.RemoveMember(name="n2", id=2))
    assert outcome.field == "data_lost"
    assert "the VMs web1; the volumes v; the images tiny:1:" in outcome.message
    state = run(state, c.RemoveMember(name="n2", id=2, data_lost=True))
    tables = (state.vms, state.vm_names, state.macs, state.volumes)
    assert not any(tables)
    assert [(image.key, image.holders) for image in state.images_sorted()] == [("tiny:2", ("n1",))]
    assert (set(state.nodes), set(state.members), set(state.removed_members)) == (
        {"n1"},
        {"n1"},
        {2},
    )
    assert codec.decode(codec.encode(state)) == state


def test_command_from_a_removed_node_changes_nothing_and_stores_no_result() -> None:
    state = run(with_data(), c.RemoveMember(name="n2", id=2, data_lost=True))
    command = c.Command(
        level=LEVEL,
        at_ms=1,
        proposer="n2",
        body=c.PutNode(node=NodeRecord(name="n2")),
        request_id="r",
        digest="d",
    )
    after, outcome = apply(state, command)
    assert (after, outcome.code) == (state, Code.UNAVAILABLE)
    assert apply(state, replace(command, body=token("x"), proposer="n1")).outcome.code is None


def test_node_left_out_of_a_cluster_recovery_can_rejoin_or_be_removed() -> None:
    state = with_data()
    state = replace(state, members=state.members.remove("n2"))
    back = run(state, token("again"), admit(7, "again", name="n2"))
    assert back.vm("web1") is not None
    assert refused(state, c.RemoveMember(name="n2", id=2)).code is Code.CONFLICT
    assert refused(state, c.RemoveMember(name="n2", id=0)).field == "data_lost"
    gone = run(state, c.RemoveMember(name="n2", id=0, data_lost=True))
    assert (set(gone.nodes), set(gone.removed_members)) == ({"n1"}, set())
    assert refused(gone, c.RemoveMember(name="n2", id=0)).code is Code.NOT_FOUND


@pytest.mark.parametrize("reported_level", [UNSET, LEVEL, LEVEL + 1])
def test_level_is_activated_only_when_every_node_supports_it(reported_level: typing.Any) -> None:
    state = founded(token("t"), admit(2, "t"))
    body = c.ActivateLevel(level=LEVEL + 1)
    state = run(state, c.PutNode(node=NodeRecord(name="n1", level=LEVEL + 1)))
    assert "n2" in refused(state, body).message, "n2 has not reported its level"
    state = run(state, c.PutNode(node=NodeRecord(name="n2", level=reported_level)), proposer="n2")
    after, outcome = propose(state, body)
    assert (outcome.code is None) == (after.level == LEVEL + 1) == (reported_level == LEVEL + 1)


def test_old_log_can_activate_a_level_and_admit_its_first_member_later() -> None:
    state = run(ClusterState(), c.Initialise(cluster_id="c", result_window_ms=1000), level=2)
    assert state.level == 2
    state = run(state, c.PutNode(node=NodeRecord(name="n1", level=3)), level=2)
    state = run(state, c.ActivateLevel(level=3), c.ActivateLevel(level=3), level=state.level)
    assert run(state, admit(1, role=VOTER), level=state.level).level == 3


numbers = st.integers(1, 12)
names = numbers.map("n{}".format)
bodies = st.one_of(
    st.builds(admit, numbers, st.sampled_from(["", "v1", "v2", "l"]), st.sampled_from(MemberRole)),
    st.builds(c.ChangeMember, name=names, role=st.sampled_from(MemberRole)),
    numbers.map(lambda number: c.RemoveMember(name=f"n{number}", id=number)),
)


@given(st.lists(bodies, max_size=60))
def test_any_history_keeps_a_voter_and_never_reuses_an_id(history: list[c.Body]) -> None:
    state = founded(token("v1", VOTER), token("v2", VOTER), token("l", uses=20))
    for body in history:
        before, (state, _) = state, propose(state, body)
        assert 1 <= len(state.voters()) <= VOTERS_MAX
        now = {member.id for member in state.members.values()}
        assert not now & set(state.removed_members)
        assert {member.id for member in before.members.values()} <= now | set(state.removed_members)
    assert codec.decode(codec.encode(state)) == state
