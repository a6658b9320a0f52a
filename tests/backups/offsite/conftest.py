"""A real S3 server, and daemons whose store ``nas`` is copied to the bucket ``offsite``."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from blixard.backups.keys import create_key
from blixard.client import Client
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.offsite import OffsiteCopySpec, OffsiteResult
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from blixard.model.vm_backup import VmBackup
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.storage.s3 import Bucket, s3_server
from tests.support.vm.backups import BLOCK, seeded_bytes

PRUNE_IN_EACH_RUN = """
import blixard.backups.offsite.pruning as pruning, blixard.reconcile.backup.offsite_run as run
pruning.GRACE_SECONDS, pruning.UNUSED_BYTES_MIN, run.PRUNE_INTERVAL_MS = -60, 50_000, 0
"""
"""A prelude with which a run deletes the packs that the previous run has retired."""


@pytest.fixture(
    scope="package", params=["radosgw", pytest.param("seaweedfs", marks=pytest.mark.long)]
)
def endpoint(request: pytest.FixtureRequest) -> Iterator[str]:
    if request.param == "seaweedfs" and shutil.which("micromamba") is None:
        pytest.skip("installing SeaweedFS needs micromamba")
    with s3_server(request.param) as url:
        yield url


class Site:
    """A single-node cluster with the store and the bucket."""

    def __init__(self, daemon: DaemonProcess, client: Client, store: Path) -> None:
        self.daemon, self.client, self.store = daemon, client, store

    def set_up(self, *, allow_unencrypted: bool = False, **spec: Any) -> None:
        """Create the VM web1 and a paused copy, which runs only when a test asks for a run."""
        image = self.store.with_name("image")
        image.write_bytes(seeded_bytes("image", 2 * BLOCK))
        self.client.upload_image(image, "tiny", "1")
        vm = VmSpec(
            name="web1",
            image="tiny",
            disk_mib=96,
            disks=(DiskSpec("data", 8),),
            user_data="#cloud-config\npassword: correct-horse\n",
        )
        self.client.create_vm(vm, power=Power.STOPPED)
        self.client.init_vm_backup_store()
        self.client.init_vm_backup_store("offsite")
        self.client.set_offsite_copy(
            OffsiteCopySpec(name="offsite", paused=True, **spec),
            allow_unencrypted=allow_unencrypted,
        )

    def change(self, **spec: Any) -> None:
        self.client.set_offsite_copy(OffsiteCopySpec("offsite", **spec), update_mask=list(spec))

    def paths(self, name: str = "web1") -> list[Path]:
        self.client.wait_vm(name, [WaitCondition.DEFINED])
        vm, files = self.client.vm(name), Layout(self.daemon.data_dir)
        volume = self.client.volume(vm.spec.disks[0].volume)
        return [files.vm(vm.uuid).disk, files.volume(volume.uuid)]

    def disks(self, name: str = "web1") -> list[object]:
        return [content.DiskContent(path).blocks() for path in self.paths(name)]

    def back_up(self, seed: object, blocks: int = 2) -> VmBackup:
        """Overwrite the start of the root disk and of the volume, and take a backup."""
        root, volume = self.paths()
        content.write(root, 0, seeded_bytes((seed, "root"), blocks * BLOCK))
        content.write(volume, 0, seeded_bytes((seed, "volume")))
        return self.client.backup_vm("web1")

    def copy(self) -> OffsiteResult:
        return self.client.run_offsite_copy("offsite").run.result

    def verify(self) -> dict[str, str]:
        """Return the problem of each backup in the bucket, by ID."""
        items = self.client.verify_vm_backups(store="offsite")
        return {item.backup.id: item.problem for item in items if item.backup}


Sites = Callable[..., Site]


@pytest.fixture
def sites(daemons: Daemons, tmp_path: Path) -> Iterator[Sites]:
    """Start a site for a bucket. All sites have the same key, and each has its own store."""
    create_key(tmp_path / "key")
    with ExitStack() as stack:

        def start(bucket: Bucket, name: str = "n1", prelude: str = "", **settings: str) -> Site:
            store = tmp_path / f"store-{name}"
            settings = {
                "backup.stores": f"nas={store}",
                "backup.buckets": f"offsite={bucket.write_file(tmp_path / 'offsite.toml')}",
                "backup.keys": f"nas={tmp_path}/key,offsite={tmp_path}/key",
                **settings,
            }
            daemon = daemons(name=name, settings=settings, prelude=prelude)
            daemon.start()
            return Site(daemon, stack.enter_context(Client(daemon.endpoint)), store)

        yield start
