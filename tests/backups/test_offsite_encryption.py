"""Backups leave for a bucket unencrypted only by explicit choice."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.backups.keys import create_key
from blixard.config import settings as s
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopySpec
from tests.support.clusters.in_process_node import InProcessNode


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """The store `safe` and the bucket `locked` have a key. Paused copies need no bucket file."""
    create_key(tmp_path / "key")
    node = InProcessNode(tmp_path / "node")
    backup = s.Backup(
        stores={name: str(tmp_path / name) for name in ("safe", "plain", "other")},
        buckets={name: str(tmp_path / f"{name}.toml") for name in ("locked", "open")},
        keys=dict.fromkeys(("safe", "locked"), str(tmp_path / "key")),
    )
    node.settings = replace(node.settings, backup=backup)
    await node.start()
    yield node
    await node.stop()


async def test_a_new_copy_or_store_needs_encryption_or_the_choice(site: InProcessNode) -> None:
    async def set_copy(bucket: str, store: str, rate_mib: int = 0, **options: Any) -> bool:
        spec = OffsiteCopySpec(name=bucket, store=store, paused=True, rate_mib=rate_mib)
        request = r.SetOffsiteCopyRequest(spec=spec, **options)
        return bool((await site.call("OffsiteCopyService/SetOffsiteCopy", request)).changed)

    for store, dry_run in (("plain", True), ("plain", False), ("safe", False)):
        with pytest.raises(BlixardError, match=r"has no key for .*open"):
            await set_copy("open", store, dry_run=dry_run)
    assert not site.state.offsite_copies
    assert await set_copy("locked", "safe")
    assert await set_copy("open", "plain", allow_unencrypted=True)
    assert not await set_copy("open", "plain")
    assert await set_copy("open", "plain", rate_mib=5)
    with pytest.raises(BlixardError, match="has no key for other and open"):
        await set_copy("open", "other")
    exported = await site.call("ClusterService/ExportPlaybook", r.ExportPlaybookRequest())
    locked, _, unencrypted = exported.playbook.partition("Off-site copy open")
    assert "allow_unencrypted: true" in unencrypted and "allow_unencrypted" not in locked
