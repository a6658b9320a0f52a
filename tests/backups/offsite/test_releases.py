"""A released backup loses its lock and is deleted, while the other backups stay locked."""

from __future__ import annotations

import re
import time
from functools import partial

import pytest

from blixard.backups.manifest import label_of
from blixard.model.errors import BlixardError
from tests.backups.offsite.conftest import Sites
from tests.collection.modules.conftest import result_of
from tests.support.programs.command import run_command
from tests.support.storage.s3 import PREFIX, Bucket
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

SHORT_DAYS = "import blixard.scheduler.backup.offsite as o; o.DAY_SECONDS = 20"


def test_a_release_ends_the_renewal_of_one_lock(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket)
    site.set_up(lock_days=1)
    backups = first, second, kept = [site.back_up(seed) for seed in range(3)]
    site.copy()
    command = partial(run_command, "--endpoint", site.daemon.endpoint)
    with pytest.raises(BlixardError, match="object lock protects") as caught:
        site.client.delete_vm_backups([first.id], store="offsite")
    (advice,) = re.findall("'blixard (.*?)'", caught.value.message)
    result = command(*advice.split(), "--yes")
    assert result.returncode == 0 and "is released" in result.stdout, result.stderr
    assert "the first run after that time deletes it" in result.stderr
    task = partial(result_of, "backup", endpoint=site.daemon.endpoint, store="offsite")
    release = partial(task, state="absent", backup=[second.id], release=True)
    changes = [release(check=check)["changed"] for check in (True, False, True, False)]
    assert changes == [True, True, False, False]
    audit = command("audit", "list", "-o", "json").stdout
    assert re.findall(r"(released|deleted)\W+store=offsite", audit) == ["released"] * 2, audit

    tag = bucket.object_keys("work/released-")[0].rpartition(".")[2]
    bucket.write(f"{PREFIX}work/released-{label_of(kept).file_name}.{tag}", b"")
    site.change(lock_days=5)
    assert site.copy().deleted_backups == 0
    locks = (bucket.locked_until(f"{PREFIX}backups/{label_of(b).file_name}") for b in backups)
    assert [until > time.time() + 4 * 86400 for until in locks] == [False, False, True]
    listed = site.client.vm_backups(store="offsite")
    assert [bool(backup.released) for backup in listed] == [True, True, False]


def test_a_released_backup_is_deleted_and_not_copied_again(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket, prelude=SHORT_DAYS)
    site.set_up(lock_days=1)
    released, kept = site.back_up(1), site.back_up(2)
    site.copy()
    reply = site.client.delete_vm_backups([released.id], store="offsite", release=True)
    assert (reply.deleted, reply.released) == ((), (released.id,))
    wait_until(lambda: site.copy().deleted_backups, seconds=120, poll_seconds=5)
    assert site.copy().copied_backups == 0
    assert site.verify() == {kept.id: ""}
    site.client.delete_vm_backups([released.id])
    site.copy()
    assert not bucket.object_keys("work/released-")
