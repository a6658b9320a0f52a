"""playbooks/backup.yml and restore.yml as they are shipped, twice each, on three daemons."""

from __future__ import annotations

import asyncio
import re

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.vm import WaitCondition
from tests.collection.conftest import ROOT, Play
from tests.collection.test_rolling_migration_live import Cluster, put_vms, running


@pytest.mark.long
async def test_the_second_run_changes_nothing(
    cluster: Cluster, client: AsyncClient, play: Play
) -> None:
    async def run(name: str, *arguments: str, code: int = 0) -> int:
        """Run a playbook, and return the number of changed tasks."""
        playbook, endpoint = ROOT / "playbooks" / f"{name}.yml", cluster.endpoints["node1"]
        done = await asyncio.to_thread(play, playbook, *arguments, BLIXARD_ENDPOINT=endpoint)
        assert done.returncode == code, done.stdout[-3000:] + done.stderr
        return int(re.findall(r"changed=(\d+)", done.stdout)[-1])

    await put_vms(client, cluster.root)
    await run("backup", code=2)  # fails as if the store were not mounted
    await client.init_vm_backup_store("nas")
    assert await run("backup", "--check", "-ebackup_verify=true") == 1
    assert await run("backup", "-ebackup_labels=tier=none", code=2) == 0
    assert await client.vm_backups() == ()
    assert [await run("backup", "-ebackup_verify=true") for _ in range(2)] == [1, 0]
    taken = {backup.name: backup for backup in await client.vm_backups()}
    assert {item.node for item in taken.values()} == {"node1", "node2", "node3"}

    await client.delete_vm("web2", force=True)
    await client.wait_vm("web2", [WaitCondition.ABSENT])
    lost = ("-erestore_vm=web2",)
    assert await run("restore", "--check", *lost) == 1
    assert [await run("restore", *lost) for _ in range(2)] == [1, 0]
    assert (await client.vm("web2")).uuid == taken["web2"].uuid

    in_place = ("-erestore_vm=db1", "-erestore_replace=true")
    assert [await run("restore", *check, *in_place) for check in (["--check"], [])] == [2, 2]
    await run("restore", "-erestore_vm=web9", code=2)
    await client.delete_vm("web1", force=True)
    await client.wait_vm("web1", [WaitCondition.ABSENT])
    assert await run("restore", "-erestore_vm=web1", "-erestore_new_identity=yes") == 1
    # The new web1 has a new UUID, so the existing backup belongs to a different VM.
    assert await run("restore", "-erestore_vm=web1", "-erestore_replace=true", code=2) == 0
    await client.create_snapshot("db1", "kept")
    await client.wait_snapshot("db1", "kept")
    assert await run("restore", *in_place, code=2) == 0
    assert set(await running(client)) == {"web1", "web2", "db1"}
