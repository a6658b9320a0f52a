"""Replication freezes a guest only on request, and reports a freeze that fails."""

from __future__ import annotations

from blixard.hypervisor.contract.freeze_backoff import (
    FIRST_PAUSE_SECONDS,
    FREEZE_FAILED,
    LONGEST_PAUSE_SECONDS,
    SLOW_SECONDS,
    FreezeBackoff,
    slow_freeze_problem,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.quiesce import Quiesce
from blixard.services.views.replication import replication_status
from tests.replication.test_replication import Guest, guest

__all__ = ["guest"]


async def is_quiesced(guest: Guest) -> bool:
    await guest.replicate()
    checkpoint = await guest.hosts[guest.replica.node].replicas.complete_checkpoint(guest.uuid)
    assert checkpoint is not None
    return checkpoint.quiesced


async def test_replicas_are_quiesced_only_on_request(guest: Guest) -> None:
    assert not await is_quiesced(guest)
    guest.change(spec={"quiesce_replicas": Quiesce.AUTO})
    assert await is_quiesced(guest)
    assert not guest.replica.error


async def test_the_status_names_the_guest_agent_when_the_freeze_fails(guest: Guest) -> None:
    def failure(call: str, uuid: str) -> BlixardError | None:
        return BlixardError(Code.UNAVAILABLE, "no") if call == "checkpoint:freeze" else None

    guest.change(spec={"quiesce_replicas": Quiesce.AUTO})
    guest.hosts["n1"].faults.failure = failure
    assert not await is_quiesced(guest)
    status = replication_status(guest.vm, guest.hosts.state, guest.replica.taken_at_ms)
    assert status is not None
    assert (status.late, status.copies[0].message) == (False, f"not quiesced: {FREEZE_FAILED}")


def test_backoff_doubles_up_to_a_limit_and_resets_after_a_good_freeze() -> None:
    backoff, now = FreezeBackoff(), 0.0
    for minutes in (10, 20, 40, 80, 160, 320, 360, 360):
        assert backoff.record("vm", "a", "slow", now).endswith(f"suspended for {minutes} min")
        now += minutes * 60
        assert backoff.suspension_reason("vm", "a", now - 1)
        assert not backoff.suspension_reason("vm", "a", now)
        assert not backoff.suspension_reason("vm", "backups", now - 1)
    assert minutes * 60 == LONGEST_PAUSE_SECONDS
    assert not backoff.record("vm", "a", slow_freeze_problem(SLOW_SECONDS), now)
    backoff.record("vm", "a", slow_freeze_problem(SLOW_SECONDS + 1), now)
    assert "guest agent took 11 s" in backoff.suspension_reason("vm", "a", now)
    assert not backoff.suspension_reason("vm", "a", now + FIRST_PAUSE_SECONDS)
