"""The examples of each module and of the lookup run as they are written, on three daemons.

The called node has neither the VMs nor the images.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml
from aiohttp import web
from msgspec.structs import asdict, replace

from blixard.config import settings as s
from blixard.hypervisor.fake import agent
from blixard.model.foreign import ForeignDomain
from tests.collection import test_rolling_migration_live
from tests.collection.conftest import ROOT, Play
from tests.collection.modules.conftest import Task, result_of
from tests.collection.test_rolling_migration_live import Cluster
from tests.support.clusters.redfish import PASSWORD, HostPower, RedfishEmulator, system_uuid
from tests.support.ssh.public_keys import public_key

PLUGINS = ROOT / "ansible_collections/blixard/core/plugins"
FILES = sorted([*PLUGINS.glob("modules/*.py"), *PLUGINS.glob("lookup/*.py")])
FILES.remove(PLUGINS / "modules/blixard_offsite_copy.py")  # test_offsite_copy.py has an S3 server
FILES.remove(PLUGINS / "modules/blixard_rolling_step.py")  # its role reboots hosts: see the lab
DISK = b"\1" * 2**20
SHA256 = hashlib.sha256(DISK).hexdigest()
IMAGES = (
    "tiny-debian",
    "desktop",
    "drivers",
    "debian",
    "golden:2",
    "virtio-win",
    "windows-11:24h2",
)
MODULES_THAT_CREATE_VMS = {"blixard_vm", "blixard_vms"}
POOLS = {
    "blixard_pool_accept_empty": "fast",
    "blixard_pool_import": "fast",
}
"""The pool that a module's examples assume. A shared directory stands in for Ceph."""
ORPHAN_UUID = "6f1d0c1e-8a52-4c57-9d0b-3f6a1c2b7e90"


def examples(file: Path) -> str:
    return re.search(r'^EXAMPLES = r?"""(.*?)"""', file.read_text(), re.M | re.S)[1]


@pytest.fixture(autouse=True)
def hosts_as_described(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, vendor: str) -> None:
    plain = test_rolling_migration_live.settings

    def settings(root: Path, name: str, **cluster: object) -> s.Settings:
        created = plain(root, name, **cluster)
        return replace(
            created,
            node=replace(created.node, labels={"zone": "b"}, hardware_id=system_uuid(name)),
            networks={"lan": s.Network(bridge="br0")},
            images=s.Images(
                import_dirs=(str(tmp_path),),
                allow_addresses=("127.0.0.1/32",),
                catalog=(f"debian:13 {vendor}/debian.qcow2 {SHA256}",),
            ),
        )

    monkeypatch.setattr(test_rolling_migration_live, "settings", settings)
    # Real guests run real programs in tests/system/e2e.
    for program, like in {"uname": "echo", "sh": "true", "test": "false"}.items():
        monkeypatch.setitem(agent._PROGRAMS, program, agent._PROGRAMS[like])


@pytest.fixture
async def vendor() -> AsyncIterator[str]:
    """Serve the same disk at every path, and yield the server's URL."""

    async def disk(request: web.Request) -> web.Response:
        return web.Response(body=DISK)

    app = web.Application()
    app.router.add_get("/{path:.*}", disk)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


@contextmanager
def emulate_bmc(task: dict[str, Any]) -> Iterator[None]:
    """Run a Redfish emulator for node1, and point a task of blixard_bmc at the emulator."""
    always_on = HostPower(is_on=lambda: True, power_off=lambda: None)
    with RedfishEmulator("127.0.0.1", {"node1": always_on}) as bmcs:
        task["blixard.core.blixard_bmc"] |= asdict(bmcs.settings("node1")) | {"agent": "redfish"}
        yield


def create_prerequisites(task: Task, module: str, directory: Path) -> None:
    """Create the files, images and VMs that the examples assume."""
    (directory / "images").mkdir()
    (directory / "id_ed25519.pub").write_text(public_key(1))
    for name in ("images/tiny-debian.qcow2", "debian-13.1.qcow2"):
        (directory / name).write_bytes(DISK)
    (directory / "SHA256SUMS").write_text(f"{SHA256}  appliance-7.2.ova\n")
    share = partial(task, "image", tenant="shared", path=str(directory / "debian-13.1.qcow2"))
    for image in IMAGES:
        name, _, version = image.partition(":")
        share(name=name, version=version or "1")
    vm = partial(task, "vm", image="tiny-debian:1", memory=128, node="node1")
    vm(name="db1", state="stopped", tenant="red" if module == "blixard_vms" else "default")
    if module == "blixard_vm_import":
        task("vm_export", name="db1", dest=str(directory / "web1.tar"))
    if module not in MODULES_THAT_CREATE_VMS:
        vm(name="web1", state="started", labels={"tier": "web"})
    if module == "blixard_deleted_vm":
        task("vm_retention", keep="1d")
        task("vm", name="web1", state="absent", force=True)
    if module.startswith("blixard_backup") or module == "blixard_tenant_info":
        task("backup", state="initialized")
    if module == "blixard_vm_recreate_disk":
        task("vm", name="web1", disks=[{"volume": "cache", "size": "1MiB"}])
    if pool := POOLS.get(module):
        (path := directory / pool).mkdir()
        task("pool", name=pool, path=str(path), shared=pool == "ceph", plain_directory=True)
    task("vms", vms=[{"name": "db1", "node": "*"}])


@pytest.mark.long
@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
async def test_the_examples_run(
    file: Path, cluster: Cluster, play: Play, vendor: str, tmp_path: Path
) -> None:
    endpoint = cluster.endpoints["node3"]
    task = partial(result_of, endpoint=cluster.endpoints["node1"])
    await asyncio.to_thread(create_prerequisites, task, file.stem, tmp_path)
    cluster.backend("node3").foreign_domains.append(
        ForeignDomain(name="old", vcpus=1, memory_mib=64, disk_path=f"{tmp_path}/debian-13.1.qcow2")
    )
    text = re.sub(r"https://\S+SUMS", SHA256, examples(file))  # checksum lists require https
    text = re.sub(r"https?://[^/\s]+", vendor, text)
    text = text.replace("mail.example.com", f"127.0.0.1\n    smtp_port: {vendor.split(':')[2]}")
    text = text.replace("/var/lib/blixard/import", str(tmp_path))
    text = text.replace("~/.ssh", str(tmp_path))
    tasks = [each for each in yaml.safe_load(text) if "ceph_monitors" not in str(each)]  # no Ceph
    variables = dict.fromkeys(("vendor_password", "vault_smtp_password", "vault_pager_token"), "x")
    secrets = "-e" + json.dumps(variables | {"vault_bmc_password": PASSWORD})
    with emulate_bmc(tasks[0]) if file.stem == "blixard_bmc" else nullcontext():
        done = await asyncio.to_thread(play, tasks, secrets, BLIXARD_ENDPOINT=endpoint)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr
