"""Backups through real daemons: the CLI, a VM that migrates, and SIGKILL at each step."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.cli.main import main
from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.config import settings as s
from blixard.daemon.wiring import Daemon
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.requests import BackupVmRequest
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.backups.test_create import Stuck
from tests.conftest import Daemons
from tests.daemon.migration.test_migration import settings
from tests.support.clusters.seed_node import SeedNode
from tests.support.clusters.stray_data import delete_old_disks
from tests.support.programs.daemon import scratch_directory
from tests.support.tasks import start_task
from tests.support.vm.backups import BLOCK, seeded_bytes, store_files
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
async def root() -> AsyncIterator[Path]:
    """Two nodes with a shared store `nas` and a store `local` each. web1 runs on node1."""
    with scratch_directory() as root:

        def with_stores(name: str, **cluster: object) -> s.Settings:
            stores = {"nas": str(root / "nas"), "local": str(root / name / "local")}
            return replace(settings(root, name, **cluster), backup=s.Backup(stores=stores))

        first = SeedNode(root, settings=with_stores("node1"))
        await first.start()
        token = root / "token"
        token.write_text(await first.token())
        token.chmod(0o600)
        second = Daemon(with_stores("node2", join=(first.address(),), join_token_file=str(token)))
        await second.start()
        (root / "disk.img").write_bytes(seeded_bytes("image"))
        async with AsyncClient(f"unix://{root}/node1/api.sock") as client:
            await client.upload_image(root / "disk.img", "tiny", "1")
            spec = VmSpec(name="web1", image="tiny", memory_mib=64, labels={"team": "shop"})
            await client.create_vm(spec, power=Power.RUNNING, on_node="node1")
            await client.wait_vm("web1", [WaitCondition.RUNNING])
        yield root
        await second.stop()
        await first.daemon.stop()


async def test_backup_continues_after_its_vm_migrates(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with AsyncClient(f"unix://{root}/node1/api.sock") as client:
        await client.init_vm_backup_store("nas")
        uuid = (await client.backup_vm("web1", store="nas")).uuid
        source_disk, target_disk = (
            Layout(root / name / "data").vm(uuid).disk for name in ("node1", "node2")
        )
        content.write(source_disk, BLOCK, seeded_bytes("before the migration"))
        # Without this, the backup could finish on the source during a fast migration.
        monkeypatch.setattr("blixard.reconcile.backup.create.PREEMPT_GRACE_SECONDS", 0)
        stuck = Stuck(monkeypatch)
        backup_task = start_task(client.backup_vm("web1", store="nas"))
        await stuck.reached.wait()
        drain = await client.drain_node("node1")
        assert drain.operation is not None
        assert (await client.wait_operation(drain.operation.id)).state is OperationState.COMPLETED
        stuck.free.set()
        backup = await backup_task
        assert (backup.node, backup.incremental, backup.read_bytes) == ("node2", True, BLOCK)
        copy = await client.restore_vm("web1", store="nas", new_name="copy", node="node2")
        await client.wait_vm("copy", [WaitCondition.DEFINED])
        restored = content.DiskContent(target_disk.parent.with_name(copy.uuid) / target_disk.name)
        assert restored.blocks() == content.DiskContent(target_disk).blocks()


async def test_detached_backup_follows_its_vm_in_the_same_operation(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with AsyncClient(f"unix://{root}/node2/api.sock") as client:
        await client.init_vm_backup_store("nas")
        uuid = (await client.backup_vm("web1", store="nas")).uuid
        content.write(Layout(root / "node1/data").vm(uuid).disk, BLOCK, seeded_bytes("new"))
        monkeypatch.setattr("blixard.reconcile.backup.create.PREEMPT_GRACE_SECONDS", 0)
        stuck = Stuck(monkeypatch)
        operation = await client.start_backup_operation(BackupVmRequest("web1", "nas"))
        await stuck.reached.wait()
        migration = await client.migrate_vm("web1", "node2")
        assert (await client.wait_operation(migration.id)).state is OperationState.COMPLETED
        stuck.free.set()
        ended = await client.wait_operation(operation.id)
        assert (ended.state, operation.source, ended.source) == ("completed", "node1", "node2")
        newest = (await client.vm_backups("web1", store="nas"))[-1]
        assert (newest.id, newest.node) == (operation.backup, "node2")


async def test_backup_commands_work_end_to_end(
    root: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(command_line: str, code: int = 0) -> str:
        """Run a command against the node that does not have the VM."""
        capsys.readouterr()
        arguments = ["--endpoint", f"unix://{root}/node2/api.sock", *command_line.split()]
        exit_code, (out, err) = await asyncio.to_thread(main, arguments), capsys.readouterr()
        assert exit_code == code, (out, err)
        logged = re.compile(
            r"^[0-9-]{10} [0-9:]{8} \[.*\n", re.MULTILINE
        )  # log lines of the daemons
        return logged.sub("", out) + err * bool(code)

    assert "missing: specify one of local, nas" in await run("vm backup web1", 1)
    assert "'blixard vm backup init local'" in await run("vm backup web1 --store local", 1)
    assert "is initialized as a backup store" in await run("vm backup init local --node node1")
    assert "has no blixard-store.json" in await run("vm backup stores")
    assert "is in store local: 0 B read" in await run("vm backup --label team=shop --store local")
    assert "of changes read" in await run("vm backup create --all --store local")
    assert "no VM has the label team=shob" in await run("vm backup --label team=shob", 1)
    assert "web1 is in store local" in await run("vm backup web1 nope --store local --full", 1)
    first, _, last = json.loads(await run("vm backup list web1 --store local -o json"))
    assert first["id"] in await run("vm backup list --store local --node node1")
    assert "--replace overwrites" in await run("vm backup restore web1 --store local", 1)
    assert "blixard vm stop web1" in await run(
        "vm backup restore web1 --store local --replace -y", 1
    )
    await run("vm stop web1")
    done = await run(f"vm backup restore web1 {first['id']} --store local --replace --start -y")
    assert done.endswith("web1 is running on node1\n")
    assert "freed" in await run(f"vm backup delete web1 {first['id']} --store local --yes")
    assert f"{last['id']} of web1 is intact" in await run("vm backup verify web1 --store local")
    for pack in store_files(root / "node1" / "local", "packs"):
        pack.unlink()
    assert "its image are missing or damaged" in await run("vm backup verify web1 --store local", 1)
    assert "its image are missing or damaged" in await run("vm backup list web1 --store local")
    assert "damaged backups: 2" in await run("vm backup stores --node node1")
    status = await run(f"--endpoint unix://{root}/node1/api.sock status")
    assert re.search(r"damaged backups: 2\s+-> list them with 'blixard vm backup list", status)


KILLED_AT = """
import os, signal, pathlib
left = pathlib.Path({path!r})
def killing(real):
    def call(*arguments, **more):
        if left.exists() and any(part in str(arguments[0]) for part in ("/store/", "/restor")):
            if not (count := int(left.read_text())):
                left.unlink()
                os.kill(os.getpid(), signal.SIGKILL)
            left.write_text(str(count - 1))
        return real(*arguments, **more)
    return call
for name in ("rename", "link", "unlink", "mkdir"):
    setattr(os, name, killing(getattr(os, name)))
from blixard.backups.store_io.path import StorePath
for name in ("rename", "unlink", "mkdir", "remove_tree"):
    setattr(StorePath, name, killing(getattr(StorePath, name)))
import blixard.backups.packs, blixard.hypervisor.disks.staging
blixard.backups.packs.PACK_BYTES, blixard.hypervisor.disks.staging.STALE_SECONDS = 200_000, 0
"""
"""A prelude that kills the daemon before its nth change to the store or to a restore's files."""


@pytest.mark.long
@pytest.mark.parametrize("work", ["backup", "restore", "delete"])
def test_kill_9_at_each_step(daemons: Daemons, tmp_path: Path, work: str) -> None:
    countdown, store = tmp_path / "left", tmp_path / "store"
    daemon = daemons(
        settings={"backup.stores": f"nas={store}"}, prelude=KILLED_AT.format(path=str(countdown))
    )
    daemon.start()
    (tmp_path / "image").write_bytes(seeded_bytes("image"))
    files = Layout(daemon.data_dir)
    with Client(daemon.endpoint, retry=RetryPolicy(attempts=1)) as client:
        client.upload_image(tmp_path / "image", "tiny", "1")
        spec = VmSpec(name="web1", image="tiny", disk_mib=8, disks=(DiskSpec("data", 8),))
        uuid = client.create_vm(spec, power=Power.STOPPED).uuid
        client.init_vm_backup_store()

        def paths() -> list[Path]:
            client.wait_vm("web1", [WaitCondition.DEFINED])
            return [files.vm(uuid).disk, files.volume(client.volume("data").uuid)]

        def write_disks(seed: object, blocks: int = 4) -> list[object]:
            for number, path in enumerate(paths()):
                content.write(path, 0, seeded_bytes((seed, number), blocks * BLOCK))
            return [content.DiskContent(path).blocks() for path in paths()]

        for step in range(100):
            earlier, old = write_disks(step), client.backup_vm("web1")
            now = write_disks(("later", step), 2)
            if work == "delete":
                client.backup_vm("web1")
            countdown.write_text(str(step))
            try:
                if work == "backup":
                    client.backup_vm("web1")
                elif work == "delete":
                    client.delete_vm_backups([old.id])
                else:
                    client.restore_vm("web1", replace=True)
                    paths()
                break
            except BlixardError:
                assert daemon.wait() == -9
            daemon.start()
            assert [content.DiskContent(path).blocks() for path in paths()] in (earlier, now)
            assert not any(item.problem for item in client.verify_vm_backups())
            client.delete_vm_backups([backup.id for backup in client.vm_backups()])
            assert [path.name for path in store_files(store, "")] == ["blixard-store.json"]
            delete_old_disks(client)  # A restore that has finished keeps the former disks.
            wait_until(lambda: not client.old_disks(), "the old disks are deleted")
            assert (len(list(files.vms.iterdir())), len(list(files.volumes.glob("*.qcow2")))) == (
                1,
                1,
            )
    assert 3 < step < 99
