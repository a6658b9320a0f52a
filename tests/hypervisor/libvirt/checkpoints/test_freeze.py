"""File system freezes for checkpoints, on a real guest with a simulated guest agent."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.hypervisor.contract import freeze_backoff
from blixard.hypervisor.contract.checkpoints import CheckpointExport
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import Host

libvirt = pytest.importorskip("libvirt", reason="libvirt's Python binding is missing")

pytestmark = pytest.mark.libvirt


async def test_guest_is_frozen_on_request_and_not_again_after_a_failed_or_slow_freeze(
    libvirt_host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: list[str] = []
    fails_once: set[str] = set()

    def agent(domain: Any, command: str, seconds: int) -> str:
        commands.append(verb := command.removeprefix("guest-fsfreeze-"))
        if verb in fails_once:
            fails_once.remove(verb)
            raise libvirt.libvirtError("the guest agent is not responding")
        return '{"return": "thawed"}'

    monkeypatch.setattr("blixard.hypervisor.libvirt.checkpoints.backup_job._agent_command", agent)
    monkeypatch.setattr(
        "blixard.hypervisor.libvirt.checkpoints.backup_job.agent_state", lambda xml: "connected"
    )
    uuid = (await defined(libvirt_host, running=True, disks=())).uuid

    async def take_checkpoint(chain: str, *, quiesce: bool = True) -> CheckpointExport:
        commands.clear()
        async with libvirt_host.backend.checkpoint(uuid, chain=chain, quiesce=quiesce) as export:
            return export

    export = await take_checkpoint("a", quiesce=False)
    assert (export.quiesced, export.freeze_problem, commands) == (False, "", [])
    export = await take_checkpoint("a")
    assert (export.quiesced, export.freeze_problem) == (True, "")

    for verb in ("freeze", "thaw"):
        fails_once.add(verb)
        failed = await take_checkpoint(verb)
        assert not failed.quiesced
        assert failed.freeze_problem.startswith(f"the guest agent failed to {verb}")
        export = await take_checkpoint(verb)
        assert (export.freeze_problem, "freeze" in commands) == (failed.freeze_problem, False)

    monkeypatch.setattr(freeze_backoff, "SLOW_SECONDS", -1.0)
    slow, after = await take_checkpoint("a"), await take_checkpoint("a")
    assert (slow.quiesced, after.quiesced) == (True, False)
    assert "the guest agent took" in after.freeze_problem
