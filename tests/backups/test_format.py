"""Stores written by version 0.10.0 stay restorable, and a copied store works."""

from __future__ import annotations

import asyncio
import hashlib
import shutil
import subprocess
from pathlib import Path

import pytest

from blixard.backups import directory
from blixard.hypervisor.fake.content import DiskContent
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    back_up,
    disk,
    disks,
    list_backups,
    restore,
    store_path,
    verify_backups,
    volume,
)

FORMAT_1_STORE = Path(__file__).with_name("store-1")
TEXT = b"what the guest wrote\n" * 5000


async def test_store_of_format_1_can_be_restored(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    node.use_backup_store(str(tmp_path / "backups"), old_keys=(str(tmp_path / "old.key"),))
    shutil.copytree(FORMAT_1_STORE, store_path(node))
    (tmp_path / "old.key").touch(0o600)
    (tmp_path / "old.key").write_text(f"blixard-secrets-key-1 {'A' * 43}=\n")
    await node.start()
    try:
        first, second = (await list_backups(node)).backups
        assert await verify_backups(node) == {first.id: "", second.id: ""}
        await restore(node, keep_identity=True)
        vm = node.vm("web1")
        assert (vm.uuid, vm.spec.labels, vm.spec.vcpus) == (first.uuid, {"team": "shop"}, 2)
        secrets = node.pipeline.node_ctx.secrets
        assert vm.user_data_fingerprint == secrets.fingerprint("#cloud-config\n")
        assert vm.image_sha256 == hashlib.sha256(b"boot" * 40_000).hexdigest()
        root, data = DiskContent(disk(node)), DiskContent(volume(node, "data"))
        assert root.read(65_532, 8) == b"\0\0\0\0boot"
        assert root.read(20 << 20, len(TEXT)) == TEXT
        assert data.read(512, 32) == hashlib.sha256(b"second").digest()
    finally:
        await node.stop()


COPY_SCRIPTS = {
    "restic": """restic init --repo repo
        restic --repo repo backup --exclude "$0/work" "$0"
        rm -r "$0"
        restic --repo repo restore latest --target /""",
    "rclone": """rclone copy "$0" copy --include '/backups/**'
        rclone copy "$0" copy --exclude 'work/**' --exclude '/backups/**'
        rm -r "$0"
        rclone copy copy "$0"
        """,
}
"""The commands from docs/operations/backup-stores.md."""


@pytest.mark.long
@pytest.mark.parametrize("tool", COPY_SCRIPTS)
async def test_copied_store_is_usable(node: InProcessNode, tmp_path: Path, tool: str) -> None:
    backup = await back_up(node)
    await asyncio.to_thread(
        subprocess.run,
        ["sh", "-ec", COPY_SCRIPTS[tool], store_path(node)],
        cwd=tmp_path,
        env={"PATH": "/usr/bin:/bin", "HOME": str(tmp_path), "RESTIC_PASSWORD": "test"},
        check=True,
    )
    assert {path.name for path in store_path(node).iterdir()} == {
        "backups",
        "hints",
        "packs",
        directory.MARKER,
    }
    assert await verify_backups(node) == {backup.id: ""}
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)
    assert (await back_up(node)).incremental
