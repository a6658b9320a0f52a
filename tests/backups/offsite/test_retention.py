"""A bucket keeps the verdicts, the last good backup, and the backups of other clusters."""

from __future__ import annotations

import pytest

from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Reason
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.recovery_point import PointKind, PointVerdict
from blixard.model.schedule import Retention
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Site, Sites
from tests.support.storage.s3 import Bucket

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def drilled_backup(site: Site, command: str) -> str:
    backup = site.back_up(command)
    site.client.wait_operation(site.client.drill_vm_backup("web1", command=[command]).id)
    site.copy()
    return backup.id


def test_a_cluster_prunes_only_its_own_backups(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint)
    first, second = sites(bucket), sites(bucket, "n2", PRUNE_IN_EACH_RUN)
    first.set_up(keep=Retention(last=3))
    earlier = [first.back_up(seed).id for seed in range(3)]
    first.copy()
    second.client.restore_vm("web1", store="offsite", keep_identity=True)
    second.client.init_vm_backup_store()
    second.client.set_offsite_copy(OffsiteCopySpec("offsite", paused=True, keep=Retention(last=1)))
    for count in range(2):
        latest = second.back_up(("second", count)).id
        assert second.copy().deleted_backups == count
    assert first.copy().deleted_backups == 0
    assert first.verify() == dict.fromkeys([*earlier, latest], "")
    points = first.client.list_recovery_points("web1", timeout_seconds=600).points
    assert {point.id for point in points} == {"", *earlier}


def test_the_bucket_keeps_the_verdicts_and_the_last_good_backup(
    endpoint: str, sites: Sites
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up(keep=Retention(last=1))
    good, _, bad = (drilled_backup(site, command) for command in ("true", "false", "false"))
    assert len(bucket.object_keys("findings")) == 2
    successor = sites(bucket, "n2").client
    reply = successor.list_recovery_points("web1", timeout_seconds=600)
    assert [(point.kind, point.id, point.verdict) for point in reply.points] == [
        (PointKind.OFFSITE_BACKUP, good, PointVerdict.DRILL_PASSED),
        (PointKind.OFFSITE_BACKUP, bad, PointVerdict.DRILL_FAILED),
    ]
    assert reply.unread_stores == ("nas",)

    site.client.delete_vm_backups([good])
    site.paths()[0].unlink()
    with pytest.raises(BlixardError) as refusal:
        site.client.delete_vm_backups([good], store="offsite")
    assert refusal.value.reason == Reason.BEST_RECOVERY_POINT


def test_findings_are_locked_as_long_as_their_backup(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket)
    site.set_up(lock_days=1)
    drilled_backup(site, "false")
    site.change(lock_days=3)
    site.copy()
    (finding,), (manifest,) = bucket.object_keys("findings"), bucket.object_keys("backups")
    assert bucket.locked_until(finding) == bucket.locked_until(manifest)


def test_a_later_policy_protects_backups_and_allows_a_pause(endpoint: str, sites: Sites) -> None:
    site = sites(Bucket(endpoint))
    site.set_up()
    held = site.back_up(0).id
    site.copy()
    daemon, token = site.daemon, site.client.create_token("ops", Role.ADMIN)
    with Client(daemon.https_endpoint, token=token, ca_file=daemon.ca_file) as admin:
        spec = OffsiteCopySpec("offsite", keep=Retention(last=1))
        admin.set_offsite_copy(spec, update_mask=["keep", "paused"])
        site.copy()
        hold = 'forbid (principal, action == Action::"VmService/DeleteVmBackups", resource)'
        admin.set_policy("hold", hold + ' when { resource.tenant == "default" };')
        admin.set_offsite_copy(OffsiteCopySpec("offsite", paused=True), update_mask=["paused"])
    newest = site.back_up(1).id
    assert site.copy().deleted_backups == 0
    assert set(site.verify()) == {held, newest}
    site.client.delete_policy("hold")
    assert site.copy().deleted_backups == 1
