"""Creating a token removes the tokens that expired or were revoked long ago."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRole
from blixard.model.replicated.records import TokenRecord
from blixard.state.access.tokens import ENDED_RETENTION_MS
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import FORGETTING_LEVEL

LEVEL = FORGETTING_LEVEL


def run(state: ClusterState, at_ms: int, *bodies: c.Body, level: int = LEVEL) -> ClusterState:
    for body in bodies:
        command = c.Command(level=level, at_ms=at_ms, proposer="n1", body=body)
        state, outcome = apply(state, command)
        assert outcome.code is None, outcome
    return state


def token(name: str, expires_at_ms: int = 0) -> c.CreateToken:
    return c.CreateToken(
        token=TokenRecord(
            id=name,
            name=name,
            role=Role.VIEWER,
            secret_sha256="ab" * 32,
            created_at_ms=1,
            expires_at_ms=expires_at_ms,
        )
    )


def enrolment(name: str, expires_at_ms: int) -> c.CreateEnrolment:
    return c.CreateEnrolment(
        enrolment=EnrolmentRecord(
            id=name,
            secret_sha256="ab" * 32,
            role=MemberRole.AGENT,
            uses_left=1,
            created_at_ms=1,
            expires_at_ms=expires_at_ms,
        )
    )


@pytest.mark.parametrize(
    ("after_ms", "level", "remaining"),
    [
        (9, LEVEL, {"good", "expired", "revoked"}),
        (10, LEVEL, {"good", "revoked"}),
        (19, LEVEL, {"good", "revoked"}),
        (20, LEVEL, {"good"}),
        (20, LEVEL - 1, {"good", "expired", "revoked"}),
    ],
)
def test_api_tokens_are_removed_after_the_retention_period(
    after_ms: int, level: int, remaining: set[str]
) -> None:
    """The token `expired` expires at 10 ms; the long-lived token `revoked` is revoked at 20 ms."""
    created = (token("good"), token("expired", 10), token("revoked", 9 * ENDED_RETENTION_MS))
    state = run(run(ClusterState(), 1, *created), 20, c.RevokeToken(id="revoked"))
    state = run(state, after_ms + ENDED_RETENTION_MS, token("new"), level=level)
    assert set(state.tokens) == remaining | {"new"}


def test_retention_of_a_token_revoked_at_an_older_level_starts_at_the_next_cleanup() -> None:
    state = run(ClusterState(), 1, token("old"), c.RevokeToken(id="old"), level=LEVEL - 1)
    assert state.tokens["old"].expires_at_ms == 0
    state = run(state, 5 * ENDED_RETENTION_MS, token("b"))
    assert set(run(state, 6 * ENDED_RETENTION_MS - 1, token("c")).tokens) == {"old", "b", "c"}
    assert set(run(state, 6 * ENDED_RETENTION_MS, token("c")).tokens) == {"b", "c"}


def test_earlier_clock_jump_does_not_remove_valid_tokens() -> None:
    state = run(ClusterState(), 9 * ENDED_RETENTION_MS, token("a"))
    state = run(state, 5, token("brief", 1000), enrolment("brief", 1000))
    state = run(state, 6, token("b"), enrolment("b", 1000))
    assert state.clock_ms == 9 * ENDED_RETENTION_MS
    assert (set(state.tokens), set(state.enrolments)) == ({"a", "brief", "b"}, {"brief", "b"})


def test_enrolment_tokens_are_removed_after_the_retention_period() -> None:
    state = run(ClusterState(), 1, enrolment("a", 10), enrolment("b", 11))
    new, at_ms = enrolment("new", 9 * ENDED_RETENTION_MS), 10 + ENDED_RETENTION_MS
    assert set(run(state, at_ms - 1, new).enrolments) == {"a", "b", "new"}
    assert set(run(state, at_ms, new).enrolments) == {"b", "new"}
    assert set(run(state, at_ms, new, level=LEVEL - 1).enrolments) == {"a", "b", "new"}


def test_revocation_time_is_recorded_as_the_expiry() -> None:
    state = run(ClusterState(), 1, token("a"))
    revoked = run(state, 20, c.RevokeToken(id="a")).tokens["a"]
    assert revoked == replace(state.tokens["a"], revoked=True, expires_at_ms=20)
