"""While a member runs 0.10.0, nothing that it cannot read enters the log."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET

from blixard.backups.keys import create_key
from blixard.daemon.host import node_report
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.model.schedule import BackupScheduleSpec
from blixard.schema.methods import BY_KEY
from blixard.services.base.call import Call
from blixard.services.registry import check_feature_levels
from blixard.services.validation.version_gate import check_levels
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.vm.backups import expect_error, init, limit_backups, store_path


async def test_new_features_wait_for_all_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (c, node_report):
        monkeypatch.setattr(module, "FEATURE_LEVEL", c.INTEGRITY_LEVEL - 1)
    node = InProcessNode(tmp_path)
    await node.start()
    try:
        await init(node)
        spec = BackupScheduleSpec(name="nightly", all_vms=True, at=("02:30",))
        await node.call("BackupScheduleService/SetBackupSchedule", r.SetBackupScheduleRequest(spec))
        assert node.state.schedules["nightly"].uuid is UNSET
        await limit_backups(node)
        assert node.state.quotas["default"].backup_limits is UNSET
        reason = (await expect_error(limit_backups(node, backups=1))).message
        for name, request in (
            ("RestoreVm", r.RestoreVmRequest(name="web1", drop_labels=("*",))),
            ("RestoreVm", r.RestoreVmRequest(name="web1", new_labels={"a": "b"})),
            ("RestoreVmDisk", r.RestoreVmDiskRequest(name="web1", volume="rescue")),
        ):
            method, principal = BY_KEY[f"VmService/{name}"], next(iter(ROLES.values()))
            call = Call(method=method, request=request, principal=principal, transport="test")
            with pytest.raises(BlixardError) as caught:
                check_feature_levels(node.state, call)
            assert caught.value.message == reason
    finally:
        await node.stop()


async def test_an_encrypted_store_waits_for_all_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (c, node_report):
        monkeypatch.setattr(module, "FEATURE_LEVEL", c.ENCRYPTED_BACKUPS_LEVEL - 1)
    create_key(tmp_path / "key")
    node = InProcessNode(tmp_path / "node")
    node.use_backup_store(str(tmp_path / "store"), key=tmp_path / "key")
    await node.start()
    try:
        assert "feature level 18" in (await expect_error(init(node))).message
        with pytest.raises(BlixardError, match="feature level 22"):
            check_levels(node.state, r.InitVmBackupStoreRequest(take_over=True), 1)
        assert not store_path(node).exists()
    finally:
        await node.stop()
