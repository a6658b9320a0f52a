"""The playbook recover_site on bare hosts, with real guests, Ceph and an S3 bucket.

The tests share one site, which the last test destroys.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
from collections.abc import Iterator

import pytest

from blixard.model.errors import BlixardError
from blixard.model.vm import VmState, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.storage.ceph import Ceph
from tests.support.storage.s3 import Bucket, s3_server
from tests.support.waiting import wait_until
from tests.system.lab.lost_site import SPECS, LabSite
from tests.system.lab.moves.host import Host
from tests.system.lab.shared_storage.rbd import blocklist

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(5400)]

REHEARSAL = "-eblixard_recover_rehearsal=true"
SITE_IS_OFF = "-eblixard_recover_site_is_off=true"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabSite]:
    lab = Lab("site-recovery")
    try:
        lab("up", "--hosts", "4", "--bare", "--with-libvirt")
        lab("ceph")
        subnet = Host(lab, "node1").address.rpartition(".")[0]
        ceph = Ceph(lab.directory / "ceph", f"{subnet}.1:3300")
        with s3_server("radosgw", ceph) as endpoint:
            site = LabSite(lab, ceph, Bucket(endpoint), tmp_path_factory.mktemp("safe"))
            site.install()
            site.create_vms()
            site.back_up()
            yield site
    finally:
        lab("down")


def test_rehearsal_leaves_the_running_site_unchanged(site: LabSite) -> None:
    checksums = site.checksums("node1")
    bucket, pool, store = site.bucket_objects(), site.pool_objects(), site.store_files()
    blocked = blocklist(site.ceph)
    refusal = site.play("recover_site", {"node1": "node1"}, REHEARSAL, fails=True)
    assert "is not a rehearsal" in refusal

    site.play("recover_site", {"node2": "spare"}, REHEARSAL)
    assert site.checksums("node2") == checksums
    for spec in SPECS:
        assert "<link state='down'/>" in site.lab.run_on("node2", f"virsh dumpxml {spec.name}")
    for host in ("node1", "node2"):
        with site.client(host) as client:
            assert [vm.status.state for vm in client.list_vms()] == [VmState.RUNNING] * 3
    with site.client("node2") as client:
        backup = client.vm_backups("db", store="offsite")[0]
        with pytest.raises(BlixardError, match="read-only"):
            client.delete_vm_backups([backup.id], store="offsite")
        client.delete_vm("db", force=True)
        client.wait_vm("db", [WaitCondition.ABSENT])
    site.lab("kill", "node2")

    assert site.bucket_objects() == bucket
    assert site.pool_objects() == pool
    assert site.store_files() == store
    assert blocklist(site.ceph).keys() <= blocked.keys()


def test_site_is_recovered_from_its_bucket_and_its_pool(site: LabSite) -> None:
    site.write("db", 3)  # No backup has this data.
    checksums, bucket = site.checksums("node1"), site.bucket_objects()
    with site.client("node1") as client:
        identities = [(vm.uuid, vm.spec.nics[0].mac) for vm in client.list_vms()]
        backups = client.vm_backups(store="offsite")
    assert len(backups) == 6
    site.lab("kill", "node1")
    shutil.rmtree(site.store)

    # The VMs' node is not the first host, so it gets its VMs back by joining.
    hosts = {"node3": "node3", "node4": "node1"}
    site.play("recover_site", hosts, "--tags=install")
    forecast = site.play("recover_site", hosts, "--skip-tags=install", "--check")
    assert "db: loses nothing" in forecast
    assert "desk: loses the changes since backup" in forecast
    with site.client("node3") as client:
        assert not client.list_vms()
    with site.launch("recover_site", hosts, "--skip-tags=install", SITE_IS_OFF) as playbook:
        data_dir = site.lab.disk("node3") / "var/lib/blixard"
        wait_until(lambda: playbook.poll() or list(data_dir.glob("pki.before-*")), seconds=900)
        assert playbook.poll() is None, playbook.communicate()[0]
        os.killpg(playbook.pid, signal.SIGKILL)
    site.play("recover_site", hosts, SITE_IS_OFF)
    again = site.play("recover_site", hosts, "--skip-tags=install", SITE_IS_OFF)
    assert re.findall(r"changed=(\d+)", again) == ["0", "0"]

    assert site.checksums("node4") == checksums
    objects = site.bucket_objects()
    assert objects.items() >= bucket.items()
    assert ["incarnations/" in key for key in objects.keys() - bucket.keys()] == [True]
    with site.client("node3") as client:
        vms = client.list_vms()
        assert [(vm.uuid, vm.spec.nics[0].mac) for vm in vms] == identities
        assert {vm.status.state for vm in vms} == {VmState.RUNNING}
        by_start = sorted(vms, key=lambda vm: vm.status.since_ms)
        assert [vm.spec.name for vm in by_start] == [spec.name for spec in SPECS]
        # Only the installed boot sector reacts to the power button.
        client.stop_vm("desk", timeout_seconds=3600)
        client.wait_vm("desk", [WaitCondition.STOPPED])
        client.init_vm_backup_store("nas")
        assert client.set_restore_pause(paused=False).changed
        # The two restored VMs are backed up at once, and the retention drops their oldest backups.
        wait_until(lambda: len(client.vm_backups(store="nas")) == 2, seconds=600)
        client.run_offsite_copy("offsite")
        kept = {backup.id for backup in client.vm_backups(store="offsite")}
        assert kept > {backup.id for backup in backups if backup.schedule}
