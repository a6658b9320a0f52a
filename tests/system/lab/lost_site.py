"""A lab with a running site on node1, and bare hosts on which the playbook recovers that site."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from blixard.backups.keys import create_key
from blixard.client import Client
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.clusters.site import tree_state
from tests.support.programs.daemon import ROOT
from tests.support.storage.ceph import Ceph, rbd_pool_spec
from tests.support.storage.s3 import ACCESS_KEY, PREFIX, SECRET_KEY, Bucket
from tests.support.vm.installer import INSTALLED, installer_iso
from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences import guest
from tests.system.lab.sequences.model import Fill
from tests.system.lab.shared_storage.rbd import CEPH_POOL, POOL, checksum, image_of

SPECS = (
    VmSpec(name="db", image="tiny", pool=POOL, memory_mib=64, disk_mib=8, autostart_order=1),
    VmSpec(
        name="web",
        image="tiny",
        disks=(DiskSpec("data", 8),),
        memory_mib=64,
        disk_mib=8,
        autostart_order=2,
    ),
    VmSpec(name="desk", cdrom="setup", memory_mib=64, disk_mib=8, autostart_order=3),
)
WAIT_SECONDS = 600


class LabSite:
    """Drives the lab. `directory` has what an operator keeps outside the cluster."""

    def __init__(self, lab: Lab, ceph: Ceph, bucket: Bucket, directory: Path) -> None:
        self.lab, self.ceph, self.bucket, self.directory = lab, ceph, bucket, directory
        self.store = lab.directory / "shared" / "nas"

    @contextmanager
    def client(self, host: str) -> Iterator[Client]:
        """Connect to a host's daemon as root."""
        socket = Host(self.lab, host).path("/run/blixard/api.sock")
        with Client(f"unix://{socket}", timeout=WAIT_SECONDS) as client:
            yield client

    def play(
        self, playbook: str, nodes: Mapping[str, str], *options: str, fails: bool = False
    ) -> str:
        """Run a playbook of the collection. `nodes` has the node name of each host."""
        with self.launch(playbook, nodes, *options) as process:
            output = process.communicate()[0]
        print(output)
        assert bool(process.returncode) == fails, output[-3000:]
        return output

    def launch(
        self, playbook: str, nodes: Mapping[str, str], *options: str
    ) -> subprocess.Popen[str]:
        """Start a playbook in a process group of its own."""
        inventory = self.directory / f"{min(nodes)}.json"
        inventory.write_text(json.dumps(self._inventory(nodes)))
        settings = {"ANSIBLE_NOCOLOR": "1", "ANSIBLE_PIPELINING": "1", "ANSIBLE_TIMEOUT": "120"}
        program = ROOT / ".venv/bin/ansible-playbook"
        return subprocess.Popen(
            [program, "-i", inventory, f"blixard.core.{playbook}", *options],
            cwd=ROOT,
            env=os.environ | settings,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def _inventory(self, nodes: Mapping[str, str]) -> object:
        lab = json.loads((self.lab.directory / "inventory.json").read_text())
        backup: dict[str, object] = {"stores": {"nas": "/mnt/shared/nas"}}
        if "spare" not in nodes.values():  # Another scrub would look like a write of the rehearsal.
            backup["scrub_interval_hours"] = 0
        hosts = {
            host: lab["_meta"]["hostvars"][host]
            | {"blixard_settings": {"node": {"name": name}, "backup": backup}}
            for host, name in nodes.items()
        }
        bucket = {"endpoint": self.bucket.endpoint, "bucket": self.bucket.name, "prefix": PREFIX}
        bucket |= {"access_key_id": ACCESS_KEY, "secret_access_key": SECRET_KEY}
        key = (self.directory / "nas.key").read_text()
        variables = {
            "blixard_wheel": str(next(self.directory.glob("*.whl"))),
            "blixard_backup_buckets": {"offsite": bucket},
            "blixard_backup_keys": {"nas": key, "offsite": key},
            "blixard_recover_keys": str(self.directory / "pki"),
            "blixard_recover_bucket": "offsite",
        }
        return {"blixard": {"hosts": hosts, "vars": lab["lab"]["vars"] | variables}}

    def install(self) -> None:
        """Install the site's only node, and save its keys."""
        build = ["-m", "pip", "wheel", "--quiet", "--no-deps", f"--wheel-dir={self.directory}"]
        subprocess.run([sys.executable, *build, ROOT], check=True)
        create_key(self.directory / "nas.key")
        self.play("bootstrap", {"node1": "node1"})
        shutil.copytree(self.lab.disk("node1") / "var/lib/blixard/pki", self.directory / "pki")

    def create_vms(self) -> None:
        """Start the VMs of `SPECS`."""
        sector = guest.BOOT_SECTOR
        images = {"tiny": sector.ljust(2**20, b"\0"), "setup": installer_iso(sector)}
        connection = self.ceph.connection(CEPH_POOL)
        with self.client("node1") as client:
            client.set_pool(rbd_pool_spec(connection, POOL), ceph_key=connection.key)
            wait_until(lambda: not client.pool(POOL).nodes[0].problem, seconds=WAIT_SECONDS)
            for name, content in images.items():
                (self.directory / name).write_bytes(content)
                client.upload_image(self.directory / name, name, "1")
            for spec in SPECS:
                client.create_vm(spec, power=Power.RUNNING)
            for spec in SPECS:
                client.wait_vm(spec.name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
            client.wait_vm("desk", [WaitCondition.CONSOLE], console_text=INSTALLED)

    def back_up(self) -> None:
        """Take a manual and a scheduled backup with different data, and copy both off-site."""
        with self.client("node1") as client:
            for store in ("nas", "offsite"):
                client.init_vm_backup_store(store)
            for spec in SPECS:
                self.write(spec.name, 1)
                client.backup_vm(spec.name)
                self.write(spec.name, 2)
            client.set_backup_schedule(
                BackupScheduleSpec(
                    name="daily", all_vms=True, every_seconds=86400, keep=Retention(last=1)
                )
            )
            wait_until(
                lambda: all(vm.backup for vm in client.backup_schedule("daily").vms),
                seconds=WAIT_SECONDS,
            )
            # Any further backup of a VM would displace one of its two backups from the bucket.
            client.set_offsite_copy(
                OffsiteCopySpec(
                    name="offsite", every_seconds=86400, keep=Retention(last=2), cluster_state=True
                )
            )
            client.run_offsite_copy("offsite")

    def write(self, name: str, version: int) -> None:
        """Write data that differs by disk and version to each disk of a guest on node1."""
        with self.client("node1") as client:
            vm = client.vm(name)
        fills = {
            guest.device_of(volume): [Fill(version << 20, 65536, len(name + volume))]
            for volume in ("", *(disk.volume for disk in vm.spec.disks))
        }
        guest.write(Host(self.lab, "node1"), vm.uuid, fills)

    def checksums(self, host: str) -> dict[str, str]:
        """Return the SHA-256 of each disk, read without Blixard. All VMs must be on `host`."""
        with self.client(host) as client:
            vms, volume = client.list_vms(), client.volume("data")
        files = {vm.spec.name: f"vms/{vm.uuid}/root.qcow2" for vm in vms if not vm.spec.pool}
        files["data"] = f"volumes/{volume.uuid}.qcow2"
        script = "qemu-img convert -U -O raw /var/lib/blixard/{} /tmp/raw && sha256sum /tmp/raw"
        return {
            name: self.lab.run_on(host, script.format(file)).split()[0]
            for name, file in files.items()
        } | {
            vm.spec.name: checksum(self.ceph, image_of(self.ceph, vm.uuid))
            for vm in vms
            if vm.spec.pool
        }

    def store_files(self) -> dict[Path, tuple[int, int]]:
        """Return the size and the modification time of the store's files and directories."""
        files = tree_state(self.store)
        # The running site's periodic host check creates and removes a lease in this directory.
        del files[self.store / "work"]
        return files

    def bucket_objects(self) -> dict[str, object]:
        """Return the checksum and the modification time of each object in the bucket."""
        listing = self.bucket.s3.list_objects_v2(Bucket=self.bucket.name)
        return {item["Key"]: (item["ETag"], item["LastModified"]) for item in listing["Contents"]}

    def pool_objects(self) -> dict[str, str]:
        """Return a checksum of the data and the key-value pairs of each object in the RBD pool."""

        def rados(*arguments: str) -> bytes:
            conf = self.ceph.directory / "ceph.conf"
            return subprocess.check_output(["rados", "--conf", conf, "-p", CEPH_POOL, *arguments])

        return {
            name: hashlib.sha256(rados("get", name, "-") + rados("listomapvals", name)).hexdigest()
            for name in rados("ls").decode().split()
        }
