"""A run's requests follow the change, and a run looks after the backups that the bucket has."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError
from blixard.model.schedule import Retention
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.network.faulty_http_proxy import faulty_proxy
from tests.support.programs.command import run_command
from tests.support.storage.s3 import Bucket
from tests.support.vm.backups import BLOCK, seeded_bytes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

DAY = 86400


def test_idle_runs_and_lock_renewals_download_nothing(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket, prelude=PRUNE_IN_EACH_RUN)
    site.set_up(lock_days=1)
    with faulty_proxy(bucket.port) as proxy:
        bucket.write_file(tmp_path / "offsite.toml", endpoint=proxy.endpoint)

        def requests_of_run() -> list[str]:
            proxy.requests.clear()
            site.copy()
            return list(proxy.requests)

        nights, idle = [], []
        for seed in range(5):
            site.back_up(seed)
            nights.append(len(requests_of_run()))
            site.copy()
            idle.append(len(requests_of_run()))
        assert nights[-1] <= nights[1] and idle[-1] <= idle[0]
        assert not [line for line in proxy.requests if "/backups/" in line or "/packs/" in line]
        site.change(lock_days=3)
        site.copy()
        site.client.delete_vm_backups([backup.id for backup in site.client.vm_backups()])
        site.daemon.stop()
        site.daemon.start()
        site.change(lock_days=5)
        downloads = [line for line in requests_of_run() if "retention" not in line]
        assert not [line for line in downloads if "/backups/" in line or "/packs/" in line]
    assert min(map(bucket.locked_until, bucket.lockable_keys())) > time.time() + 4.9 * DAY


def test_old_retired_packs_cause_no_downloads_and_few_marks(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket, prelude=PRUNE_IN_EACH_RUN + "pruning.OLD_MARKS_MAX = 1")
    site.set_up()
    kept = []
    for seed in range(3):  # only a small part of each first pack stays in use
        content.write(site.paths()[0], 30 * BLOCK, seeded_bytes(seed))
        deleted = site.back_up(seed, blocks=8)
        site.copy()
        kept.append(site.back_up((seed, "kept"), blocks=8).id)
        site.copy()
        for store in ("nas", "offsite"):
            site.client.delete_vm_backups([deleted.id], store=store)
        site.copy()
    site.copy()
    assert len(bucket.object_keys("work")) == 1
    with faulty_proxy(bucket.port) as proxy:
        bucket.write_file(tmp_path / "offsite.toml", endpoint=proxy.endpoint)
        site.copy()
        assert proxy.pack_bytes == 0
        assert site.verify() == dict.fromkeys(kept, "")


def test_locks_are_extended_while_the_store_is_missing(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket)
    site.set_up()
    older, newer = site.back_up(1), site.back_up(2)
    site.copy()
    site.change(lock_days=3, keep=Retention(last=1))
    shutil.rmtree(site.store)
    shutil.rmtree(site.daemon.data_dir / "backup-indexes")
    with pytest.raises(BlixardError, match=r"mount the store.*are locked until"):
        site.copy()
    assert site.verify() == {older.id: "", newer.id: ""}, "the only copy loses no backup"
    bucket.destroy_as_far_as_possible()
    assert site.verify()[newer.id] == ""


def test_the_next_run_notices_a_vanished_pack(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up()
    older = site.back_up(1)
    site.copy()
    older_packs = set(bucket.object_keys("packs"))
    newer = site.back_up(2)
    site.copy()

    def lose_newer_pack() -> None:
        (pack,) = set(bucket.object_keys("packs")) - older_packs
        bucket.s3.delete_object(Bucket=bucket.name, Key=pack)

    lose_newer_pack()
    assert site.copy().uploaded_bytes
    assert site.verify() == {older.id: "", newer.id: ""}

    site.client.delete_vm_backups([newer.id])
    site.change(keep=Retention(last=1))
    lose_newer_pack()
    for _ in range(2):
        with pytest.raises(BlixardError, match=f"backup {newer.id} of web1 in offsite has chunks"):
            site.copy()
    assert [bool(b.damage) for b in site.client.vm_backups(store="offsite")] == [False, True]
    site.client.delete_vm_backups([newer.id], store="offsite")
    assert site.copy().backups == 1


def test_a_backup_whose_pack_is_missing_for_a_while_is_not_deleted(
    endpoint: str, sites: Sites
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up(keep=Retention(last=2))
    older = site.back_up(1)
    site.copy()
    (pack,), newer = bucket.object_keys("packs"), site.back_up(2)
    site.copy()
    site.client.delete_vm_backups([older.id])
    data = bucket.read(pack)
    bucket.s3.delete_object(Bucket=bucket.name, Key=pack)
    with pytest.raises(BlixardError, match=f"backup {older.id} of web1 in offsite"):
        site.copy()
    bucket.write(pack, data)
    site.copy()
    assert not any(backup.damage for backup in site.client.vm_backups(store="offsite"))
    assert site.verify() == {older.id: "", newer.id: ""}


def test_a_run_can_be_followed_and_cancelled(endpoint: str, sites: Sites) -> None:
    small_packs = "import blixard.backups.packs as packs; packs.PACK_BYTES = 1 << 20"
    site = sites(Bucket(endpoint), prelude=small_packs)
    site.set_up(rate_mib=1)
    backup = site.back_up(1, blocks=1000)

    def operation_command(*words: str) -> str:
        done = run_command("--endpoint", site.daemon.endpoint, "operation", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    site.client.start_offsite_copy("offsite")
    id_ = wait_until(lambda: site.client.offsite_copies()[0].operation)
    wait_until(lambda: site.client.operation(id_).progress.bytes_done)
    assert site.client.operation(id_).progress.bytes_total == backup.written_bytes
    assert "off-site copy to offsite was cancelled" in operation_command("cancel", "offsite")
    assert site.verify() == {}
    site.change(rate_mib=0)
    assert site.copy().uploaded_bytes < 1000 * BLOCK, "the uploaded packs are reused"
    assert "bucket offsite is up to date" in operation_command("follow", "offsite")
    assert id_ in operation_command("list")
    assert site.verify() == {backup.id: ""}
