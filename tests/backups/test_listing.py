"""A page of backups reads only its own manifests, and reads them only once."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.backups import catalog, manifest
from blixard.model.vm_backup import VmBackup, backup_id
from tests.backups.test_store import UUID
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.synthetic_store import write_manifest
from tests.support.vm.backups import list_backups, store_path


async def test_pages_read_few_manifests_and_list_each_backup_once(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    backups = [
        VmBackup(
            backup_id(number // 3 * 1000, str(number)),
            name="old",
            uuid=UUID,
            tenant="acme" if number % 10 == 0 else "default",
            node="n1",
            created_at_ms=number * 400 + (number % 7 == 0) * 9000,  # some backups had to wait
        )
        for number in range(60)
    ]
    paths = [write_manifest(store_path(node), backup, {}) for backup in backups]
    paths[31].write_bytes(b"damaged")
    paths[0].with_name("notes.txt").touch()
    damaged, reads, read_head = backups.pop(31), [], manifest.read_head

    def recording(label: manifest.BackupLabel, *arguments: Any) -> manifest.ManifestHead:
        reads.append(label.id)
        return read_head(label, *arguments)

    async def all_pages(page_size: int, **caller: Any) -> tuple[list[str], list[str]]:
        replies = [await list_backups(node, page_size=page_size, **caller)]
        while token := replies[-1].next_page_token:
            replies.append(
                await list_backups(node, page_size=page_size, page_token=token, **caller)
            )
        ids = sorted(backup.id for reply in replies for backup in reply.backups)
        return ids, [warning for reply in replies for warning in reply.warnings]

    monkeypatch.setattr(manifest, "read_head", recording)
    monkeypatch.setattr(catalog, "_BATCH_BACKUPS", 4)
    assert len((await list_backups(node, page_size=7)).backups) == 7
    assert len(reads) <= 12
    ids, (warning,) = await all_pages(7)
    assert ids == sorted(backup.id for backup in backups) and damaged.id in warning
    own = sorted(backup.id for backup in backups if backup.tenant == "acme")
    assert await all_pages(2, tenants=("acme",)) == (own, [])
    times = [backup.created_at_ms for backup in (await list_backups(node)).backups]
    assert times == sorted(backup.created_at_ms for backup in backups)
    assert sorted(id_ for id_ in reads if id_ != damaged.id) == ids
