"""After the restore of an older state, newer disks and guests without descriptions are found."""

from __future__ import annotations

import json
import shutil
from functools import partial
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.problem import Problem
from blixard.state.images.replicas import drop_blocker
from blixard.state.pools.orphans import is_misplaced
from tests.collection.modules.conftest import result_of
from tests.daemon.replication.test_failover_and_restore import Pair, pair
from tests.support.clusters.site import Site, run_cli
from tests.support.programs.daemon import DaemonProcess
from tests.support.remedies import advised_commands, find
from tests.support.simulation.site import blocking
from tests.support.waiting import until, wait_until

__all__ = ["pair"]
pytestmark = pytest.mark.slow


def problem(daemon: DaemonProcess, kind: str, subject: str) -> Problem | None:
    with Client(daemon.endpoint) as client:
        return find(client.problems().problems, kind, subject)


@blocking
def test_disks_that_are_newer_than_the_state_are_adopted(site: Site, tmp_path: Path) -> None:
    old = site.host("n1")
    (tmp_path / "shared").mkdir()
    create = "vm create {} --disk 8MiB --boot-order disk,network --no-start"
    run_cli(old, f"pool create nas --path {tmp_path}/shared --shared --plain-directory")
    run_cli(old, create.format("moved"))
    site.save(old)
    run_cli(old, create.format("newer") + " --pool nas --volume data,size=4MiB")
    run_cli(old, "vm update moved --pool nas")
    wait_until(lambda: not list(old.data_dir.rglob("root.qcow2")), "the disk has moved")
    saved = {name: site.write(old, name, name) for name in ("vm/moved", "vm/newer", "volume/data")}
    assert json.loads(run_cli(old, "unused list --pool nas -o json")) == []
    old.kill()
    # The same data directory, because a disk in a pool refers to its base image by path.
    for name in ("raft", "vms", "fake"):
        shutil.rmtree(old.data_dir / name, ignore_errors=True)
    for directory in (old.data_dir, *(tmp_path / "shared").iterdir()):
        shutil.rmtree(directory / "descriptions")
    assert site.run_restore(old).returncode == 0
    old.start()

    wait_until(lambda: problem(old, "orphaned_disks", "pool/nas"), "the orphans are found")
    lost = wait_until(lambda: problem(old, "vm_disk_lost", "vm/moved"), "the loss is found")
    assert lost is not None
    (command,) = advised_commands(lost.remedy)
    run_cli(old, " ".join(command))
    task = partial(result_of, endpoint=old.endpoint)
    for disk in task("unused_data_info", pool="nas")["entries"]:
        is_volume = disk["origin"].startswith("volume")
        settings = {"new_name": "data"} if is_volume else {"new_name": "newer", "memory": "128MiB"}
        adopt = partial(task, "unused_data", node="n1", id=disk["id"], state="adopted", **settings)
        assert [adopt(check=check)["changed"] for check in (True, False, False)] == [
            True,
            True,
            False,
        ]
    assert {name: site.read(old, name) for name in saved} == saved
    assert json.loads(run_cli(old, "vm show newer -o json"))["spec"]["memory_mib"] == 128
    assert not problem(old, "orphaned_disks", "pool/nas")
    assert not problem(old, "vm_disk_lost", "vm/moved")


async def test_guest_on_the_wrong_node_is_reported(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.stray_loop.DOMAIN_SECONDS", 0.5)

    async def reported() -> Problem | None:
        return find((await pair.client.problems()).problems, "guest_on_wrong_node", "vm/web")

    vm, domains = await pair.vm("web", "node2"), pair.root / "node2/data/fake"
    shutil.copytree(domains, pair.root / "domains")
    await pair.run("vm migrate web --to node1")
    await pair.until(lambda state: is_misplaced(state, vm.uuid, "node2"))
    assert not await reported()
    await pair.stop_second()
    shutil.copytree(pair.root / "domains", domains, dirs_exist_ok=True)
    await pair.start_second()
    await until(reported, "the guest is found")
    assert "a guest of the VM runs on node2" in await pair.run("status", None)

    await pair.run("vm stop web")
    pair.layout("node1").vm(vm.uuid).disk.unlink()
    await pair.run("vm start web", 1)
    await pair.until(lambda state: state.vm("web").disk_damage)
    listed = await pair.run("vm recovery-points web")
    assert "may lack the newest copy: node node2 has a domain" in listed
    assert "none is both reachable and good\n" in listed


async def test_base_image_of_a_shared_disk_survives_its_host(pair: Pair) -> None:
    (pair.root / "shared").mkdir()
    await pair.run(f"pool create nas --path {pair.root}/shared --shared --plain-directory")
    await pair.until(lambda state: len(state.pools["nas"].verified) == 2)
    assert pair.first.state.images["tiny:1"].holders == ("node1",)
    vm = await pair.vm("db", "node1", pool="nas")
    await pair.until(lambda state: state.images["tiny:1"].sources == ("node1", "node2"))
    assert "needs 2 complete replicas" in drop_blocker(
        pair.first.state, vm.image_sha256, "node2", ["node1"]
    )
