"""After the remedy for a problem of backups, a backup has the VM's newest data."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from blixard.hypervisor.fake import content
from tests.replication.test_verify import flip
from tests.support.clusters.operated import OperatedCluster
from tests.support.runbook import command_blocks, run_blocks
from tests.support.storage.s3 import Bucket, s3_server
from tests.support.vm.backups import BLOCK, seeded_bytes, store_files

pytestmark = pytest.mark.slow


@pytest.fixture
def bucket() -> Iterator[Bucket]:
    with s3_server("radosgw") as endpoint:
        yield Bucket(endpoint)


async def test_missing_key_is_installed(cluster: OperatedCluster) -> None:
    host, key = cluster["node1"], cluster.root / "nas.key"
    await cluster.run(f"vm backup keygen {key}")
    host.settings |= {"backup.stores.nas": f"{cluster.root}/safe", "backup.keys.nas": str(key)}
    await host.restart()
    await cluster.run("vm backup init nas")
    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    saved = key.rename(cluster.root / "saved.key")
    await cluster.run("vm backup create web", code=1)
    await cluster.problem("backup_key_unusable", "store/nas")
    saved.rename(key)
    await cluster.follow("backup_key_unusable", "store/nas")
    await cluster.assert_backup_has("web", data)


async def test_damaged_backup_is_replaced(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    content.write(cluster.files("web")[0], BLOCK, seeded_bytes("old"))
    damaged = await cluster.client.backup_vm("web")
    content.write(cluster.files("web")[0], BLOCK, seeded_bytes("new"))
    data = cluster.write("web", "after the backup")
    pack = max(store_files(cluster.root / "nas", "packs"), key=lambda path: path.stat().st_size)
    flip(pack, BLOCK // 2)
    await cluster.run("vm backup verify", code=1)
    problem = await cluster.problem("backup_damaged", "store/nas")
    assert damaged.id in await cluster.run_advice(problem)
    await cluster.run("vm backup create web --full")
    await cluster.run(f"vm backup delete web {damaged.id}")
    await cluster.until_cleared(problem)
    await cluster.assert_backup_has("web", data)


async def test_schedule_retries_when_its_store_is_back(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web")
    unmounted = (cluster.root / "nas").rename(cluster.root / "unmounted")
    await cluster.run("vm backup schedule set hourly --all --every 1h")
    problem = await cluster.problem("backup_failing", "schedule/hourly")
    assert "web" in await cluster.run_advice(problem)
    unmounted.rename(cluster.root / "nas")
    await cluster.until_cleared(problem)
    await cluster.assert_backup_has("web", data)


async def test_schedule_that_lost_its_vms_is_corrected_or_paused(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web", "--label tier=database")
    await cluster.run("vm backup schedule set hourly --label tier=db --every 1h")
    assert "web" in await cluster.run("vm list --no-backup-schedule")
    await cluster.follow("schedule_empty", "schedule/hourly")
    await cluster.run("vm backup schedule set hourly --resume")
    problem = await cluster.problem("schedule_empty", "schedule/hourly")
    await cluster.run("vm backup schedule set hourly --label tier=database")
    await cluster.until_cleared(problem)
    await cluster.until(lambda: cluster.vm("web").recent_backups)
    assert "web" not in await cluster.run("vm list --no-backup-schedule")
    assert "LAST BACKUP" in await cluster.run("vm list")
    assert cluster.vm("web").recent_backups[-1].id in await cluster.run("vm show web")
    await cluster.assert_backup_has("web", data)


async def test_drill_that_lacked_memory_is_repeated(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web")
    rules = (await cluster.client.placement_rules()).rules
    await cluster.client.set_placement_rules(
        replace(rules, memory_per_mille=1), ["memory_per_mille"]
    )
    await cluster.run("vm backup schedule set daily --all --every 1d --drill-every 7d")
    await cluster.problem("drill_overdue", "vm/web")
    assert "none, overdue" in await cluster.run("vm backup schedule show daily")
    await cluster.client.set_placement_rules(rules, ["memory_per_mille"])
    await cluster.follow("drill_overdue", "vm/web")
    await cluster.assert_backup_has("web", data)


async def test_backup_that_failed_its_drill_is_examined(cluster: OperatedCluster) -> None:
    saved = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await cluster.run("vm backup drill web --console-text never --timeout 1s", code=1)
    data = cluster.write("web", "repaired")
    problem = await cluster.problem("drill_failed", "vm/web")
    await cluster.run_advice(problem)
    assert cluster.read("web-restored") == saved
    await cluster.run("vm backup create web")
    await cluster.run("vm backup drill web")
    await cluster.until_cleared(problem)
    await cluster.assert_backup_has("web", data)


@pytest.mark.long
async def test_offsite_copy_is_retried(bucket: Bucket, cluster: OperatedCluster) -> None:
    file = bucket.write_file(cluster.root / "far.toml")
    cluster["node1"].settings["backup.buckets.far"] = str(file)
    await cluster["node1"].restart()
    data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await cluster.run("vm backup init far")
    bucket.write_file(file, secret_access_key="expired")
    await cluster.run("vm backup offsite set far --allow-unencrypted")
    problem = await cluster.problem("offsite_copy_failing", "offsite-copy/far")
    bucket.write_file(file)
    await cluster.run_advice(problem)
    await cluster.until_cleared(problem)
    await cluster.assert_backup_has("web", data, "--store far")


async def test_schedule_resumes_after_a_state_restore(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    await cluster.run(f"cluster backup {cluster.root}/cluster.state")
    data = cluster.write("web", "after the state backup")
    await run_blocks(cluster, *command_blocks("#no-node-has-a-raft-log"))
    await cluster.run("vm backup schedule set hourly --all --every 1h")
    await cluster.follow("restore_pause", "cluster")
    await cluster.until(cluster.client.vm_backups)
    await cluster.assert_backup_has("web", data)
