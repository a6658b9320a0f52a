"""A guest boots on a new cluster after its cluster, its store and the bucket's objects are lost."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from blixard.backups.keys import create_key
from blixard.client import Client
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.s3 import SERVERS, Bucket, s3_server

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "e2e-offsite1"
DATA = "/dev/$(basename $(dirname $(grep -lx data /sys/block/*/serial)))"
WRITE = "dd if=/dev/urandom of=/dev/vda bs=1M seek={} count=1 conv=fsync,notrunc"
CHECKSUMS = f"dd if=/dev/vda bs=1M skip=200 count=3 | md5sum; md5sum <{DATA}"


@contextmanager
def cluster(settings: dict[str, str]) -> Iterator[tuple[Client, str]]:
    """Run a single-node cluster, and destroy it together with its local store."""
    with scratch_directory() as root:
        local = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
        local["backup.stores"] = f"nas={root}/nas"
        daemon = DaemonProcess(root, name="e2eoffsite", settings=settings | local)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                yield client, daemon.endpoint
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


def in_guest(client: Client, script: str) -> str:
    client.wait_vm(NAME, [WaitCondition.RUNNING, WaitCondition.AGENT], timeout_seconds=600)
    items = list(client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=300))
    assert items[-1].exit_code == 0, items
    return b"".join(item.stdout for item in items).decode()


@pytest.mark.parametrize("server", SERVERS)
def test_guest_boots_from_a_locked_bucket_after_the_loss_of_everything_else(
    server: str, guest_image: Path, tmp_path: Path
) -> None:
    if server == "seaweedfs" and shutil.which("micromamba") is None:
        pytest.skip("installing SeaweedFS needs micromamba")
    create_key(tmp_path / "key")
    with s3_server(server) as endpoint:
        bucket = Bucket(endpoint, locked=True)
        settings = {
            "backup.buckets": f"offsite={bucket.write_file(tmp_path / 'offsite.toml')}",
            "backup.keys": f"nas={tmp_path}/key,offsite={tmp_path}/key",
        }
        with cluster(settings) as (client, _):
            client.upload_image(guest_image, "tiny", "1")
            for store in ("nas", "offsite"):
                client.init_vm_backup_store(store)
            client.set_offsite_copy(OffsiteCopySpec(name="offsite", lock_days=1))
            disks = (DiskSpec("data", 16),)
            spec = VmSpec(name=NAME, image="tiny", memory_mib=192, disk_mib=256, disks=disks)
            client.create_vm(spec, power=Power.RUNNING)
            add_file = f"mkdir /data; mount -t ext4 {DATA} /data; echo figures >/data/report.txt"
            for script in (f"mke2fs {DATA}; {WRITE.format(200)}", f"{add_file}; umount /data"):
                in_guest(client, f"{script}; {WRITE.format(201)}")
                client.backup_vm(NAME)
                client.run_offsite_copy("offsite")
            checksums = in_guest(client, CHECKSUMS)
        assert bucket.destroy_as_far_as_possible() >= 5
        with cluster(settings) as (client, daemon_endpoint):
            client.restore_vm(NAME, store="offsite", keep_identity=True, power=Power.RUNNING)
            assert in_guest(client, CHECKSUMS) == checksums
            command = f"vm backup restore-file {NAME} /report.txt --disk data --store offsite --to"
            target = tmp_path / "report.txt"
            done = run_command(*command.split(), str(target), BLIXARD_ENDPOINT=daemon_endpoint)
            assert done.returncode == 0, done.stderr
            assert target.read_text() == "figures\n"
        with cluster(settings) as (client, _):
            client.restore_vm(NAME, store="offsite", live=True, keep_identity=True)
            assert in_guest(client, CHECKSUMS) == checksums
            client.wait_vm(NAME, [WaitCondition.COPIED], timeout_seconds=600)
            assert in_guest(client, f"echo 3 >/proc/sys/vm/drop_caches; {CHECKSUMS}") == checksums
