"""Freezes for checkpoints, on a real guest. It has no guest agent, so a script plays that part."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.hypervisor.contract import freeze_backoff
from blixard.hypervisor.contract.checkpoints import CheckpointExport
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import Host

libvirt = pytest.importorskip("libvirt", reason="libvirt's Python binding is missing")

pytestmark = pytest.mark.libvirt


async def test_a_guest_is_frozen_on_request_and_not_again_after_trouble(
    libvirt_host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[str] = []
    fails_once: set[str] = set()

    def agent(domain: Any, command: str, seconds: int) -> str:
        asked.append(verb := command.removeprefix("guest-fsfreeze-"))
        if verb in fails_once:
            fails_once.remove(verb)
            raise libvirt.libvirtError("the guest agent is not responding")
        return '{"return": "thawed"}'

    monkeypatch.setattr("blixard.hypervisor.libvirt.checkpoints.backup_job._agent_command", agent)
    monkeypatch.setattr(
        "blixard.hypervisor.libvirt.checkpoints.backup_job.agent_state", lambda xml: "connected"
    )
    uuid = (await defined(libvirt_host, on=True, disks=())).uuid

    async def taken(chain: str, *, quiesce: bool = True) -> CheckpointExport:
        asked.clear()
        async with libvirt_host.backend.checkpoint(uuid, chain=chain, quiesce=quiesce) as reading:
            return reading

    reading = await taken("a", quiesce=False)
    assert (reading.quiesced, reading.freeze_problem, asked) == (False, "", [])
    reading = await taken("a")
    assert (reading.quiesced, reading.freeze_problem) == (True, "")

    for verb in ("freeze", "thaw"):
        fails_once.add(verb)
        failed = await taken(verb)
        assert not failed.quiesced
        assert failed.freeze_problem.startswith(f"the guest agent failed to {verb}")
        reading = await taken(verb)
        assert (reading.freeze_problem, "freeze" in asked) == (failed.freeze_problem, False)

    monkeypatch.setattr(freeze_backoff, "SLOW_SECONDS", -1.0)
    slow, after = await taken("a"), await taken("a")
    assert (slow.quiesced, after.quiesced) == (True, False)
    assert "the guest agent took" in after.freeze_problem
