"""With object lock, the bucket survives whatever can be done with the cluster's credentials."""

from __future__ import annotations

import json
import shutil
import time
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.requests import RestoreVmRequest
from blixard.model.schedule import Retention
from blixard.state.nodes.state_backup import unpack
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.programs.command import run_command
from tests.support.storage.s3 import Bucket
from tests.support.vm.backups import BLOCK, seeded_bytes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

DAY = 86400


def test_a_new_cluster_restores_after_every_object_was_overwritten_or_deleted(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint, locked=True)
    old = sites(bucket)
    old.set_up(lock_days=1, cluster_state=True)
    first, first_disks = old.back_up(1, blocks=8), old.disks()
    assert old.copy().copied_backups == 1
    copied_at = int(time.time())
    second, second_disks = old.back_up(2), old.disks()
    old.change(lock_days=5)
    # State backups are ordered by their IDs, which hold the time in whole seconds.
    wait_until(lambda: int(time.time()) > copied_at, "the next second begins")
    increment = old.copy()
    assert (increment.copied_backups, increment.backups) == (1, 2)
    assert increment.uploaded_bytes < 5 * BLOCK
    keys = bucket.lockable_keys()
    assert min(map(bucket.locked_until, keys)) > time.time() + 4.9 * DAY
    stored = b"".join(map(bucket.read, keys))
    assert seeded_bytes((1, "volume"))[:64] not in stored
    assert b"correct-horse" not in stored
    with pytest.raises(BlixardError, match="object lock protects"):
        old.client.delete_vm_backups([first.id], store="offsite")

    old.daemon.kill()
    shutil.rmtree(old.store)
    assert bucket.destroy_as_far_as_possible() == len(keys)

    new = sites(bucket, name="other")
    assert new.verify() == {first.id: "", second.id: ""}
    drill = new.client.wait_operation(new.client.drill_vm_backup("web1", store="offsite").id)
    assert (drill.state, drill.backup) == (OperationState.COMPLETED, second.id), drill.message
    passed = [b.id for b in new.client.vm_backups(store="offsite") if b.drill and b.drill.passed]
    assert passed == [second.id]
    new.client.restore_vm("web1", store="offsite", keep_identity=True)
    request = RestoreVmRequest(name="web1", backup=first.id, store="offsite", new_name="earlier")
    operation = new.client.wait_operation(new.client.start_backup_operation(request).id)
    assert operation.state is OperationState.COMPLETED
    assert (new.disks(), new.disks("earlier")) == (second_disks, first_disks)
    command = f"vm backup offsite fetch-state {tmp_path}/offsite.toml --key {tmp_path}/key --to"
    fetched = run_command(*command.split(), str(tmp_path / "state"))
    assert fetched.returncode == 0, fetched.stderr
    assert unpack((tmp_path / "state").read_bytes()).offsite_copies["offsite"].spec.lock_days == 5

    # The role recover_site parses this output.
    (tmp_path / "settings").write_text(
        f'[backup]\nbuckets.offsite = "{tmp_path}/offsite.toml"\nkeys.offsite = "{tmp_path}/key"\n'
    )
    command = f"cluster recovery plan {tmp_path}/state --settings {tmp_path}/settings --output json"
    plan = run_command(*command.split())
    assert plan.stderr == ""
    assert [vm["point"]["id"] for vm in json.loads(plan.stdout)["vms"]] == [second.id]


@pytest.mark.long
def test_an_expired_backup_is_deleted_only_after_its_lock_has_ended(
    endpoint: str, sites: Sites
) -> None:
    bucket = Bucket(endpoint, locked=True)
    short_days = "import blixard.scheduler.backup.offsite as o; o.DAY_SECONDS = 20"
    site = sites(bucket, prelude=PRUNE_IN_EACH_RUN + short_days)
    site.set_up(lock_days=1, keep=Retention(last=1))
    first = site.back_up(1)
    locked_until = site.copy().locked_until_ms / 1000
    first_packs = set(bucket.object_keys("packs"))
    second = site.back_up(2)

    def is_deleted() -> bool:
        deleted = site.copy().deleted_backups
        assert not deleted or time.time() >= locked_until
        return bool(deleted)

    wait_until(is_deleted, seconds=120, poll_seconds=3)
    site.back_up(3)
    wait_until(
        lambda: site.copy() and first_packs.isdisjoint(bucket.object_keys("packs")),
        seconds=180,
        poll_seconds=3,
    )
    problems = site.verify()
    assert not any(problems.values())
    assert first.id not in problems
    assert max(problems) > second.id


@pytest.mark.long
def test_a_lock_is_extended_for_a_backup_that_only_the_bucket_has(
    endpoint: str, sites: Sites
) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket)
    site.set_up()
    backup = site.back_up(1)
    assert site.copy().locked_until_ms == 0
    site.client.delete_vm_backups([backup.id])
    site.change(lock_days=3)
    assert site.copy().backups == 1
    assert min(map(bucket.locked_until, bucket.lockable_keys())) > time.time() + 2.9 * DAY


@pytest.mark.long
def test_a_bucket_without_object_lock_fails_the_run(endpoint: str, sites: Sites) -> None:
    site = sites(Bucket(endpoint))
    site.set_up(lock_days=1)
    site.back_up(1)
    with pytest.raises(BlixardError, match="use a bucket that was created with object lock"):
        site.copy()
    assert site.verify() == {}
