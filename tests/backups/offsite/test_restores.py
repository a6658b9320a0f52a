"""Restores from a bucket need few requests at any age, and survive outages and kills.

Two tests use real qcow2 files, because a resumed restore relies on what QEMU has flushed.
"""

from __future__ import annotations

import hashlib
import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.requests import RestoreVmRequest
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from blixard.services.staging.restore_journal import find_journals
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Site, Sites
from tests.support.network.faulty_http_proxy import Fault, FaultyProxy, faulty_proxy
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.s3 import PREFIX, Bucket
from tests.support.vm.backups import BLOCK, seeded_bytes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

DATA_BYTES = 90 * MIB
CUT_SECONDS = 60
SMALL_STEPS = """
import blixard.backups.transfer as transfer, blixard.backups.store_handle as handle
transfer.CHECKPOINT_BYTES, handle.STEP_TIMEOUT_SECONDS = 4 << 20, 30
"""
"""A prelude with frequent checkpoints, and a timeout for hung stores that is below the cut."""


@pytest.fixture
def bucket(endpoint: str) -> Bucket:
    return Bucket(endpoint)


@pytest.fixture
def proxy(bucket: Bucket) -> Iterator[FaultyProxy]:
    with faulty_proxy(bucket.port) as running:
        bucket.endpoint = running.endpoint
        yield running


@pytest.fixture
def site(sites: Sites, bucket: Bucket, proxy: FaultyProxy, tmp_path: Path) -> Iterator[Site]:
    """A site on libvirt, whose bucket has a backup in three packs."""
    site = sites(bucket, prelude=SMALL_STEPS, **{"vm.backend": "libvirt"})
    try:
        site.set_up()
        for path, length in zip(site.paths(), (DATA_BYTES, MIB), strict=True):
            (tmp_path / "data").write_bytes(seeded_bytes(length, length))
            write = f"write -q -s {tmp_path}/data 0 {length}"
            subprocess.run(["qemu-io", "-f", "qcow2", "-c", write, path], check=True)
        site.client.backup_vm("web1")
        site.copy()
        proxy.pack_bytes = 0
        yield site
    finally:
        site.daemon.kill()
        remove_domains(site.daemon.data_dir)


def checksums(site: Site, name: str) -> Iterator[str]:
    raw = site.store.with_name("raw")
    for path in site.paths(name):
        subprocess.run(["qemu-img", "convert", "-U", "-O", "raw", path, raw], check=True)
        yield hashlib.sha256(raw.read_bytes()).hexdigest()


def saved_bytes(site: Site) -> int:
    journals = find_journals(site.daemon.data_dir / "vms")
    return sum(sum(journal.bytes_by_pool.values()) for _, journal in journals)


@pytest.mark.libvirt
def test_a_restore_survives_a_cut_of_a_minute(site: Site, proxy: FaultyProxy) -> None:
    cut_at = cache(time.monotonic)
    proxy.is_cut = lambda: (
        proxy.pack_bytes > DATA_BYTES / 2 and time.monotonic() < cut_at() + CUT_SECONDS
    )
    request = RestoreVmRequest(name="web1", store="offsite", new_name="back")
    operation = site.client.wait_operation(site.client.start_backup_operation(request).id)
    assert operation.state is OperationState.COMPLETED, operation.message
    assert DATA_BYTES < proxy.pack_bytes < 1.2 * DATA_BYTES
    assert list(checksums(site, "back")) == list(checksums(site, "web1"))


@pytest.mark.libvirt
def test_a_restore_continues_after_kill_9(site: Site, proxy: FaultyProxy) -> None:
    proxy.is_cut = lambda: proxy.pack_bytes > 0.9 * DATA_BYTES
    request = RestoreVmRequest(name="web1", store="offsite", new_name="back")
    operation = site.client.start_backup_operation(request)
    wait_until(lambda: saved_bytes(site) >= 24 * MIB)
    site.daemon.kill()
    site.daemon.start()
    assert site.client.wait_operation(operation.id).state is OperationState.FAILED
    proxy.is_cut, proxy.pack_bytes = lambda: False, 0
    site.client.restore_vm("web1", store="offsite", new_name="back")
    assert proxy.pack_bytes < DATA_BYTES - 20 * MIB
    assert list(checksums(site, "back")) == list(checksums(site, "web1"))
    assert not any(site.daemon.data_dir.glob("vms/restoring-*"))


def test_the_download_of_an_image_continues_after_an_outage_that_was_too_long(
    sites: Sites, bucket: Bucket, proxy: FaultyProxy, tmp_path: Path
) -> None:
    old = sites(bucket)
    old.set_up()
    (tmp_path / "large").write_bytes(seeded_bytes("large", DATA_BYTES))
    old.client.upload_image(tmp_path / "large", "large", "1")
    old.client.create_vm(VmSpec(name="imported", image="large"), power=Power.STOPPED)
    old.client.wait_vm("imported", [WaitCondition.DEFINED])
    old.client.backup_vm("imported")
    old.copy()
    prelude = f"{SMALL_STEPS}transfer.OUTAGE_SECONDS = 1"
    # More threads would read the whole image ahead before the outage begins.
    new = sites(bucket, name="other", prelude=prelude, **{"backup.threads": "1"})
    proxy.choose_fault = lambda line: Fault.UNAVAILABLE if saved_bytes(new) else None
    with pytest.raises(BlixardError, match=r"503.*repeat the restore on node other"):
        new.client.restore_vm("imported", store="offsite", new_identity=True)
    proxy.choose_fault, proxy.pack_bytes = lambda line: None, 0
    new.client.restore_vm("imported", store="offsite", new_identity=True)
    assert proxy.pack_bytes < DATA_BYTES - 20 * MIB
    assert new.client.image("large").sha256 == old.client.image("large").sha256


def test_each_night_adds_few_requests_to_a_restore(
    sites: Sites, bucket: Bucket, proxy: FaultyProxy
) -> None:
    site, nights = sites(bucket), 6
    site.set_up()
    root = site.paths()[0]
    for night in range(nights):
        for start in range(0, 96 * MIB, 16 * MIB):
            offset = start + random.Random(night + start).randrange(250) * BLOCK
            content.write(root, offset, seeded_bytes((night, start), 2 * BLOCK))
        site.client.backup_vm("web1")
        site.copy()
    proxy.requests.clear()
    site.client.restore_vm("web1", store="offsite", new_name="back")
    assert sum("/packs/" in line for line in proxy.requests) <= nights + 8
    assert site.disks("back") == site.disks()
    bucket.s3.delete_object(Bucket=bucket.name, Key=bucket.object_keys("packs")[0])
    with pytest.raises(BlixardError, match="'blixard vm backup verify web1 --store offsite'"):
        site.client.restore_vm("web1", store="offsite", new_name="damaged")


@pytest.mark.parametrize("moves_max", [8, 0])
def test_a_new_node_reads_only_the_packs_of_its_backup_also_after_pruning(
    sites: Sites, bucket: Bucket, proxy: FaultyProxy, moves_max: int
) -> None:
    site = sites(bucket, prelude=f"{PRUNE_IN_EACH_RUN}pruning.MOVES_MAX = {moves_max}")
    site.set_up()
    deleted = site.back_up(0, blocks=8)
    site.copy()
    (first_pack,), kept, disks = bucket.object_keys("packs"), site.back_up(1, 8), site.disks()
    site.copy()
    site.client.delete_vm_backups([deleted.id], store="offsite")
    site.client.delete_vm_backups([deleted.id])
    site.copy()  # retires the first pack, which still has the image
    site.back_up(2)
    site.copy()  # uploads the image again, and deletes the first pack
    assert first_pack not in bucket.object_keys("packs")
    assert len(bucket.object_keys("moves")) == bool(moves_max)
    assert len(bucket.object_keys("hints")) == 2

    bucket.write(f"{PREFIX}packs/00/{'0' * 16}-000000", b"a pack of another VM" * 10)
    shutil.rmtree(site.daemon.data_dir / "backup-indexes")
    proxy.requests.clear()
    site.client.restore_vm("web1", store="offsite", backup=kept.id, new_name="back")
    assert site.disks("back") == disks
    assert not [line for line in proxy.requests if "0" * 16 in line]
