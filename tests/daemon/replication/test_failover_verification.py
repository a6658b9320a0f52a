"""A failover to a replica with corrupt data, through the CLI of complete daemons."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest

from blixard.hypervisor.fake import content
from blixard.model.recovery_point import PointVerdict
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.replication import promotion
from blixard.replication.promoted import PromotedDisks
from blixard.state.liveness import unreachable_since
from blixard.state.vm.verification import corrupt_disks, is_verifying
from tests.daemon.replication.test_failover_and_restore import Pair, pair
from tests.replication.test_verify import flip_in
from tests.support.waiting import until

__all__ = ["pair"]
pytestmark = pytest.mark.slow


async def lose_disk_and_damage_replica(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, *, damages: bool = True
) -> None:
    monkeypatch.setattr(promotion, "SMALL_BYTES", 0)
    vm = await pair.vm("web1", "node1")
    disk = pair.layout("node1").vm(vm.uuid).disk
    content.write(disk, 0, b"important")
    await pair.run("vm backup create web1 --store nas")
    await pair.run("vm update web1 --copies 1 --copy-every 1h")
    await pair.until(lambda state: state.vm("web1").has_copy)
    (replica,) = pair.layout("node2").replicas.glob("*/disk-*")
    if damages:
        flip_in(replica, b"important")
    disk.unlink()


@pytest.mark.parametrize(
    "remedy", ["vm backup restore web1 --replace", "vm update web1 --copies 0"]
)
async def test_advised_remedy_clears_the_damage(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, remedy: str
) -> None:
    await lose_disk_and_damage_replica(pair, monkeypatch)
    assert "web1 is running on node2" in await pair.run("vm recover web1")
    await pair.until(lambda state: not is_verifying(state.vm("web1")))
    verification = (await pair.client.vm("web1")).status.protection.verification
    assert verification.state is VerificationState.DAMAGED
    assert "running (disk damaged)" in await pair.run("vm list")
    assert f"'blixard {remedy}'" in await pair.run("vm show web1")

    if "restore" in remedy:
        await pair.run("vm stop web1")
        remedy += " --yes"
    await pair.run(remedy)
    await pair.until(lambda state: not corrupt_disks(state.vm("web1")))
    await pair.run("vm update web1 --copies 1")
    await pair.until(lambda state: state.vm("web1").has_copy)


async def test_setting_keeps_the_guest_off_corrupt_data(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.stop_second()
    pair.cluster["node2"].settings["vm.verify_before_failover"] = True
    await pair.start_second()
    await pair.until(lambda state: not unreachable_since(state, "node2"))
    await lose_disk_and_damage_replica(pair, monkeypatch)
    assert "has corrupt data at byte 0" in await pair.run("vm recover web1", code=None)
    assert pair.first.state.vm("web1").recovering


async def test_advised_restore_skips_a_backup_of_the_damaged_disk(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await lose_disk_and_damage_replica(pair, monkeypatch)
    await pair.run("vm recover web1")
    await pair.until(lambda state: bool(corrupt_disks(state.vm("web1"))))
    assert "was taken from a damaged disk" in await pair.run("vm backup create web1")
    good, bad = await pair.client.vm_backups("web1")
    listed = await pair.run("vm recovery-points web1 --store-timeout 600")
    assert re.search(f"{bad.id} .* source damaged", listed)
    refusal = await pair.run(f"vm backup delete web1 {good.id} --yes", code=None)
    assert "--data-lost" in refusal

    await pair.run("vm stop web1")
    output = await pair.run("vm backup restore web1 --replace --yes")
    assert f"{bad.id} was taken from a damaged disk" in output
    disk = pair.layout("node2").vm(good.uuid).disk
    assert content.DiskContent(disk).read(0, 9) == b"important"
    await pair.run("vm backup create web1")
    verdicts = [backup.verdict or None for backup in await pair.client.vm_backups("web1")]
    assert verdicts == [None, PointVerdict.SOURCE_DAMAGED, None]


@pytest.mark.parametrize("damages", [False, True])
async def test_backup_during_the_verification_gets_its_result(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, damages: bool
) -> None:
    may_verify, verify_slice = asyncio.Event(), PromotedDisks.verify_slice

    async def gated(*arguments: Any) -> VerificationRecord:
        await may_verify.wait()
        return await verify_slice(*arguments)

    monkeypatch.setattr(PromotedDisks, "verify_slice", gated)
    await lose_disk_and_damage_replica(pair, monkeypatch, damages=damages)
    await pair.run("vm recover web1")
    assert "before the disks were verified" in await pair.run("vm backup create web1")
    may_verify.set()
    store = pair.root / "nas"
    result = "source_damaged" if damages else "source_verified"
    await until(lambda: list(store.glob(f"findings/*.{result}.*")))
    verdicts = [backup.verdict or None for backup in await pair.client.vm_backups("web1")]
    assert verdicts == [None, PointVerdict.SOURCE_DAMAGED if damages else None]
