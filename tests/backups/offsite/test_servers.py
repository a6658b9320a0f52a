"""The differences between S3 servers, and the optional settings of a bucket file."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.schedule import Retention
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.network.faulty_http_proxy import faulty_proxy
from tests.support.storage.s3 import Bucket, s3_server

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not shutil.which("micromamba"), reason="the servers need micromamba"),
]


@pytest.fixture(scope="module")
def minio() -> Iterator[str]:
    with s3_server("minio") as endpoint:
        yield endpoint


def test_object_lock_on_minio(minio: str, sites: Sites) -> None:
    bucket = Bucket(minio, locked=True)
    site = sites(bucket)
    site.set_up(lock_days=1)
    site.back_up(1)
    site.copy()
    site.change(lock_days=5)
    site.copy()
    keys = bucket.object_keys("packs") + bucket.object_keys("backups")
    assert min(map(bucket.locked_until, keys)) > time.time() + 4.9 * 86400
    assert bucket.destroy_as_far_as_possible() >= len(keys)
    site.client.restore_vm("web1", store="offsite", new_name="back")
    assert site.disks("back") == site.disks()


def test_storage_class_proxy_and_prefix(minio: str, sites: Sites, tmp_path: Path) -> None:
    bucket, path = Bucket(minio), tmp_path / "offsite.toml"
    site = sites(bucket)
    site.set_up()
    backup = site.back_up(1)
    bucket.write_file(path, storage_class="UNKNOWN")
    with pytest.raises(BlixardError, match="correct or remove storage_class"):
        site.copy()
    with faulty_proxy(bucket.port) as proxy:
        url = proxy.endpoint.replace("//", "//user:correct-horse@")
        bucket.write_file(path, storage_class="REDUCED_REDUNDANCY", proxy=url)
        site.copy()
        assert site.verify() == {backup.id: ""}
        assert any(line.startswith(f"PUT {minio}/") for line in proxy.requests)
        proxy.is_cut = lambda: True
        with pytest.raises(BlixardError) as caught:
            site.verify()
        assert "correct-horse" not in str(caught.value)
    objects = bucket.s3.list_objects_v2(Bucket=bucket.name)["Contents"]
    in_class = [each["Key"] for each in objects if each["StorageClass"] == "REDUCED_REDUNDANCY"]
    assert in_class == bucket.object_keys("packs")
    bucket.write_file(path, prefix="typo")
    with pytest.raises(BlixardError, match="correct the bucket and the prefix in the bucket file"):
        site.verify()


def test_garage_which_has_no_versions(sites: Sites) -> None:
    with s3_server("garage") as endpoint:
        bucket = Bucket(endpoint)
        site = sites(bucket, prelude=PRUNE_IN_EACH_RUN)
        site.set_up(keep=Retention(last=1), cluster_state=True)
        freed_bytes = 0
        for night in range(4):
            backup = site.back_up(night)
            freed_bytes += site.copy().freed_bytes
        assert freed_bytes
        assert site.verify() == {backup.id: ""}
        site.client.restore_vm("web1", store="offsite", new_name="back")
        assert site.disks("back") == site.disks()
        site.change(lock_days=1)
        with pytest.raises(BlixardError, match="set lock_days to 0"):
            site.copy()
