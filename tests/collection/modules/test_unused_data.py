"""The modules for unused data, and the import of a pool."""

from __future__ import annotations

import shutil
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from uuid import uuid4

from ansible_collections.blixard.core.plugins.module_utils import _client, _unused_data
from blixard.client import Client
from tests.collection.modules.conftest import Task
from tests.support.clusters.stray_data import refused_volume
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import wait_until


def test_pool_is_imported_and_orphans_are_adopted_or_deleted(
    task: Task, daemon: DaemonProcess, tmp_path: Path
) -> None:
    path, saved = tmp_path / "former", tmp_path / "saved"
    path.mkdir()
    create_pool = partial(task, "pool", name="former", path=str(path), plain_directory=True)
    assert "warnings" not in create_pool()
    with Client(daemon.endpoint) as client:
        client.create_volume("survivor", 1, pool="former")
        wait_until(lambda: client.volume("survivor").seen_mib, "the volume exists")
        wait_until(lambda: list(path.glob("*/descriptions/*.json")), "the volume is described")
        shutil.copytree(path, saved)
        client.delete_volume("survivor")
        wait_until(lambda: not client.pool("former").disks, "the pool is empty")
        # The daemon removes the description after the record, and could remove the restored copy.
        wait_until(lambda: not any(path.glob("*/descriptions/*.json")), "the description is gone")
        client.delete_pool("former")
    shutil.copytree(saved, path, dirs_exist_ok=True)
    assert "already has 1 disk of another pool" in create_pool()["warnings"][0]

    import_pool = partial(task, "pool_import", name="former")
    assert [volume["name"] for volume in import_pool(check=True)["volumes"]] == ["survivor"]
    assert "another cluster may still use" in import_pool(fails=True)["msg"]
    assert [import_pool(old_cluster_is_off=True)["changed"] for _ in range(2)] == [True, False]

    (volume,) = path.glob("*/volumes/*.qcow2")
    for state in ("adopted", "absent"):
        shutil.copy(volume, volume.with_stem(str(uuid4())))
        (entry,) = task("unused_data_info", pool="former")["entries"]
        change = partial(task, "unused_data", node=entry["node"], id=entry["id"], state=state)
        preview, done, repeated = (change(check=check) for check in (True, False, False))
        assert (preview["changed"], done["changed"], repeated["changed"]) == (True, True, False)
        assert preview["diff"] == done["diff"]
    assert len(list(path.glob("*/volumes/*.qcow2"))) == 2

    with Client(daemon.endpoint) as client:  # Other tests use the same daemon.
        for listed in client.volumes():
            if listed.pool == "former":
                client.delete_volume(listed.name)
        wait_until(lambda: not client.pool("former").disks, "the pool is empty")
        client.delete_pool("former")


def test_refused_deletion_is_trashed_and_deleted_once(task: Task, daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        entry = refused_volume(client, daemon.data_dir, "stray")
    change = partial(task, "unused_data", node=entry.node, id=entry.id)
    for state in ("trashed", "absent"):
        preview, done, repeated = (change(state=state, check=on) for on in (True, False, False))
        assert (preview["changed"], done["changed"], repeated["changed"]) == (True, True, False)
        assert preview["diff"] == done["diff"]


def test_entry_that_disappears_after_the_listing_counts_as_absent(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        entry = refused_volume(client, daemon.data_dir, "fleeting")

        class OvertakenClient(_client.Client):
            def call(self, method: str, *arguments: Any, **options: Any) -> Any:
                if method.endswith("/DeleteUnusedData"):
                    client.delete_unused_data(entry.id)
                return super().call(method, *arguments, **options)

        params = {"node": entry.node, "id": entry.id, "state": "absent"}
        params |= dict.fromkeys(("old_cluster_is_off", "ignore_protection"), False)
        with closing(OvertakenClient([daemon.endpoint])) as overtaken:
            result = _unused_data.apply(overtaken, params, check_mode=False)
    assert not result["changed"]
    assert result["msg"] == f"{entry.node} does not list entry {entry.id}"
