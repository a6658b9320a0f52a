"""No fault of the daemon or of the S3 server leaves a listed backup incomplete."""

from __future__ import annotations

import asyncio
from itertools import count
from pathlib import Path

import pytest

from blixard.client import AsyncClient
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.schedule import Retention
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.backups.offsite.conftest import PRUNE_IN_EACH_RUN, Sites
from tests.support.clusters.daemons import Cluster
from tests.support.network.faulty_http_proxy import Fault, faulty_proxy
from tests.support.programs.daemon import scratch_directory
from tests.support.storage.s3 import Bucket
from tests.support.vm.backups import BLOCK, seeded_bytes
from tests.support.waiting import is_unavailable, until, wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

SMALL_PACKS = "import blixard.backups.packs; blixard.backups.packs.PACK_BYTES = {}\n"
KILLED_AT = """
import os, pathlib, signal
from blixard.backups.store_io.path import Connection
left, real_call = pathlib.Path({path!r}), Connection.call
def call(self, request, payload=(), descriptor=None):
    result = real_call(self, request, payload, descriptor)
    name = type(request.task).__name__ if request.task else request.operation.name
    if b"offsite.toml" in request.path and name in {changes} and left.exists():
        if not (count := int(left.read_text())):
            left.unlink()
            os.kill(os.getpid(), signal.SIGKILL)
        left.write_text(str(count - 1))
    return result
Connection.call = call
"""
"""A prelude that kills the daemon after its nth change to the bucket."""


@pytest.mark.parametrize(
    "changes", [("WritePack", "UPLOAD", "SYNC"), ("UNLINK", "CREATE")], ids=["copy", "prune"]
)
def test_kill_9_at_each_step(
    endpoint: str, sites: Sites, tmp_path: Path, changes: tuple[str, ...]
) -> None:
    countdown = tmp_path / "left"
    killer = KILLED_AT.format(path=str(countdown), changes=changes)
    site = sites(Bucket(endpoint), prelude=PRUNE_IN_EACH_RUN + SMALL_PACKS.format(150_000) + killer)
    site.set_up(keep=Retention(last=1))
    for seed in ("first", "second"):
        site.back_up(seed)
        site.copy()
    for step in range(50):
        backup = site.back_up(step)
        countdown.write_text(str(step))
        run_number = site.client.start_offsite_copy("offsite").run_number

        def has_ended(number: int = run_number) -> bool:
            if not countdown.exists():
                return True
            run = site.client.offsite_copies()[0].run
            return run.number == number and not run.is_running

        wait_until(has_ended, ignore=is_unavailable)
        if countdown.exists():
            break
        assert site.daemon.wait() == -9
        site.daemon.start()
        listed = site.verify()
        assert listed
        assert not any(listed.values())
        site.copy()
        assert site.verify() == {backup.id: ""}
    assert 3 < step < 49, site.client.offsite_copies()[0].run
    site.client.restore_vm("web1", store="offsite", new_name="back")
    assert site.disks("back") == site.disks()


@pytest.mark.parametrize("fault", list(Fault))
def test_a_server_that_fails_during_a_copy(
    endpoint: str, sites: Sites, tmp_path: Path, fault: Fault
) -> None:
    bucket = Bucket(endpoint)
    timeout = "import blixard.backups.store_handle as h; h.STEP_TIMEOUT_SECONDS = 20"
    site = sites(bucket, prelude=SMALL_PACKS.format(150_000) + timeout)
    site.set_up()
    first = site.back_up(1)
    site.copy()
    second = site.back_up(2, blocks=12)
    with faulty_proxy(bucket.port) as proxy:
        bucket.write_file(tmp_path / "offsite.toml", endpoint=proxy.endpoint)
        # Only one pack fails, so that nothing but the order of the uploads holds back the manifest.
        proxy.choose_fault = lambda line: fault if "PUT" in line and "-000002" in line else None
        with pytest.raises(BlixardError, match=r"not responding|503"):
            site.copy()
        assert site.client.vm("web1").spec.name == "web1"
        proxy.choose_fault = lambda line: None

        def is_refused(error: Exception) -> bool:
            return "not responding" in str(error)

        assert wait_until(site.verify, ignore=is_refused) == {first.id: ""}
        numbers = count()
        proxy.choose_fault = lambda line: Fault.UNAVAILABLE if next(numbers) % 7 == 3 else None
        assert site.copy().uploaded_bytes < 12 * BLOCK, "the uploaded packs are reused"
        assert site.verify() == {first.id: "", second.id: ""}


def test_an_unavailable_server_marks_no_backup_as_damaged(
    endpoint: str, sites: Sites, tmp_path: Path
) -> None:
    bucket = Bucket(endpoint)
    site = sites(bucket)
    site.set_up()
    site.back_up(1)
    site.copy()
    with faulty_proxy(bucket.port) as proxy:
        bucket.write_file(tmp_path / "offsite.toml", endpoint=proxy.endpoint)
        proxy.choose_fault = lambda line: Fault.UNAVAILABLE if "/packs/" in line else None
        with pytest.raises(BlixardError, match="503"):
            site.verify()
    assert bucket.object_keys("work") == []


def test_more_objects_than_one_listing_returns(endpoint: str, sites: Sites) -> None:
    bucket = Bucket(endpoint, locked=True)
    site = sites(bucket, prelude=SMALL_PACKS.format(1))
    site.set_up(lock_days=1)
    backup = site.back_up(1, blocks=1050)
    site.copy()
    packs = bucket.object_keys("packs")
    assert len(packs) > 1050
    assert site.copy().uploaded_bytes == 0
    for key in packs[990:1010]:  # The versions of one of these objects are on two pages.
        bucket.write(key, b"overwritten")
        bucket.write(key, b"overwritten again")
        bucket.s3.delete_object(Bucket=bucket.name, Key=key)
    other = sites(bucket, name="other")
    other.client.restore_vm("web1", backup=backup.id, store="offsite", new_identity=True)
    assert other.disks() == site.disks()


def test_another_node_takes_over_from_a_frozen_node(endpoint: str, tmp_path: Path) -> None:
    bucket = Bucket(endpoint)
    settings = {
        "backup.stores": f"nas={tmp_path}/nas",
        "backup.buckets": f"offsite={bucket.write_file(tmp_path / 'offsite.toml')}",
    }
    (tmp_path / "image").write_bytes(seeded_bytes("image"))

    async def take_over(cluster: Cluster) -> None:
        async with cluster, AsyncClient(cluster.endpoint("n1")) as client:
            await client.upload_image(tmp_path / "image", "tiny", "1")
            spec = VmSpec(name="web1", image="tiny", disk_mib=32)
            vm = await client.create_vm(spec, power=Power.STOPPED)
            await client.wait_vm("web1", [WaitCondition.DEFINED])
            disk = Layout(cluster.daemons[vm.node].data_dir).vm(vm.uuid).disk
            content.write(disk, 0, seeded_bytes("root", 160 * BLOCK))
            for store in ("nas", "offsite"):
                await client.init_vm_backup_store(store)
            backup = await client.backup_vm("web1")
            await client.set_offsite_copy(
                OffsiteCopySpec("offsite", rate_mib=1), allow_unencrypted=True
            )
            (copy,) = await until(client.offsite_copies, holds=lambda c: c[0].run.is_running)
            frozen = copy.run.node
            cluster.freeze(frozen)
            survivor = next(name for name in cluster.names if name != frozen)
            async with AsyncClient(cluster.endpoint(survivor)) as other:
                (copy,) = await until(
                    other.offsite_copies,
                    seconds=180,
                    holds=lambda copies: copies[0].run.succeeded_ms,
                    ignore=lambda error: isinstance(error, BlixardError),
                )
                assert copy.run.node != frozen
                await cluster.recover()
                await other.run_offsite_copy("offsite")
                items = other.verify_vm_backups(store="offsite", node=survivor)
                found = {item.backup.id: item.problem async for item in items if item.backup}
                assert found == {backup.id: ""}

    with scratch_directory() as root:
        asyncio.run(
            take_over(Cluster(root, settings=settings, prelude=SMALL_PACKS.format(1 << 20)))
        )
