"""Each row of the table in recovery.md, carried out with the commands that it links to.

A schedule backs up all VMs every few seconds and keeps one backup, so a backup of a wrong disk
would displace the only good one. The playbook has its test in tests/system/lab.
"""

from __future__ import annotations

import shutil
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import WAIT_SECONDS, OperatedCluster, write_texts
from tests.support.clusters.seed_node import free_address
from tests.support.runbook import command_blocks, run_blocks, table_rows
from tests.support.waiting import is_unavailable, until

SCHEDULE_SECONDS = 10


@dataclass
class Site:
    """Three voters. Each VM has a root disk and a volume, and `data` has their expected content.

    db1 runs on node3 with a replica on node1, web1 on node3, and app1 on node1 in a shared pool.
    """

    cluster: OperatedCluster
    data: dict[str, list[str]] = field(default_factory=dict)
    files: dict[str, list[Path]] = field(default_factory=dict)

    async def build(self) -> None:
        cluster = self.cluster
        await cluster.add_hosts("node3", role=MemberRole.VOTER)
        for name in ("db1", "web1"):
            self.data[name] = await cluster.add_vm(name, node="node3")
        await cluster.replicate("db1")
        await cluster.add_hosts("node2", role=MemberRole.VOTER)
        await cluster.add_shared_pool()
        self.data["app1"] = await cluster.add_vm("app1", "--pool shared")
        self.files = {name: cluster.files(name) for name in self.data}
        timing = f"--every {SCHEDULE_SECONDS}s --keep-last 1"
        started_ms = unix_ms()
        await cluster.run(f"vm backup schedule set often --all {timing}")
        await self.until_backed_up(started_ms)
        await cluster.run(f"cluster backup {cluster.root}/cluster.state")
        shutil.copytree(cluster["node1"].data_dir / "pki", cluster.root / "safe/pki")

    def write_unsaved(self, *names: str) -> None:
        """Write data that no backup or replica has, to disks that the recovery must keep."""
        for name in names:
            self.data[name] = write_texts(self.files[name], f"{name} unsaved")

    async def until_backed_up(self, since_ms: int) -> None:
        await until(
            self.cluster.client.vm_backups,
            "the schedule backs up each VM",
            WAIT_SECONDS,
            holds=lambda found: (
                {b.name for b in found if b.created_at_ms > since_ms} >= {*self.data}
            ),
            ignore=is_unavailable,
            poll_seconds=1,
        )

    async def assert_recovered(self) -> None:
        """Check the running VMs, and the backups that the schedule takes from now on."""
        for name, data in self.data.items():
            await self.cluster.assert_runs_with(name, data)
        await self.until_backed_up(unix_ms())
        await self.cluster.run("vm backup schedule set often --pause")
        for name, data in self.data.items():
            await self.cluster.assert_backup_has(name, data)
        await until(
            self.cluster.client.problems,
            "no critical problem remains",
            WAIT_SECONDS,
            holds=lambda reply: all(found.severity != "critical" for found in reply.problems),
            poll_seconds=1,
        )

    async def power_off(self, *names: str) -> None:
        for name in names or reversed(self.cluster.hosts):
            await self.cluster[name].power_off()

    def destroy_log(self, name: str) -> None:
        for path in (self.cluster[name].data_dir / "raft").rglob("*"):
            if path.is_file():
                path.write_bytes(b"unreadable")

    async def finish_recovery(self) -> None:
        problem = await self.cluster.problem("restore_pause", "cluster")
        await run_blocks(self.cluster, *command_blocks("#finish-the-recovery"))
        await self.cluster.until_cleared(problem)


async def lose_node(site: Site, blocks: list[str]) -> None:
    await site.cluster.lose("node3")
    await run_blocks(site.cluster, *blocks)
    assert "node3" not in site.cluster.state.members


async def lose_vm_storage(site: Site, blocks: list[str]) -> None:
    for path in (*site.files["db1"], *site.files["web1"]):
        path.unlink()
    await site.cluster.problem("backup_failing", "schedule/often")
    for name in ("db1", "web1"):
        await run_blocks(site.cluster, *(block.replace("db1", name) for block in blocks))
        await site.cluster.follow("vm_disk_lost", f"vm/{name}")
        await site.cluster.run(f"vm start {name}")


async def lose_system_disk(site: Site, blocks: list[str]) -> None:
    await site.cluster.lose("node3")
    await site.cluster["node3"].reinstall()
    await run_blocks(site.cluster, *blocks)


async def lose_one_log(site: Site, blocks: list[str]) -> None:
    await site.cluster.lose("node3", guests_survive=True)
    site.destroy_log("node3")
    site.write_unsaved(*site.data)
    await run_blocks(site.cluster, *blocks)


async def lose_all_logs(site: Site, blocks: list[str]) -> None:
    cluster = site.cluster
    for name in reversed(cluster.hosts):
        await cluster[name].stop()
        site.destroy_log(name)
    site.write_unsaved(*site.data)
    await run_blocks(cluster, *blocks)
    _rebuild, rejoin = command_blocks("#rebuild-without-ansible")
    for name in ("node2", "node3"):
        shutil.rmtree(cluster[name].data_dir / "raft")
        await run_blocks(cluster, rejoin.replace("node2", name))
    await site.finish_recovery()


async def lose_quorum_temporarily(site: Site, blocks: list[str]) -> None:
    cluster, uuid = site.cluster, site.cluster.vm("web1").uuid
    await site.power_off()
    await cluster["node3"].start()
    await run_blocks(cluster, *blocks, node="node3")
    assert (await cluster["node3"].backend.observe(uuid)).state == "running"
    site.write_unsaved(*site.data)
    for name in ("node1", "node2"):
        await cluster[name].start()


async def lose_quorum_permanently(site: Site, blocks: list[str]) -> None:
    await site.power_off("node2", "node3")
    site.write_unsaved("app1")
    await run_blocks(site.cluster, *blocks)
    *failover, removal = command_blocks("recovery.md#recover-the-vms-and-remove-the-node")
    both = [block.replace("node3", "node3 --lost-node node2") for block in failover]
    await run_blocks(site.cluster, *both, removal, removal.replace("node3", "node2"))


async def change_all_addresses(site: Site, blocks: list[str]) -> None:
    (locate,) = blocks
    await site.power_off()
    site.write_unsaved(*site.data)
    for number in (1, 2, 3):
        host, address = site.cluster[f"node{number}"], free_address()
        host.settings["cluster.bind_address"] = address
        locate = locate.replace(f"node{number}=192.0.2.1{number}", f"{host.name}={address}")
        await host.start()
    assert locate.count("=") == locate.count("=127.0.0.1:"), "an example address is left"
    await run_blocks(site.cluster, locate)


async def lose_all_hosts(site: Site, _playbook: list[str]) -> None:
    await site.power_off()
    site.write_unsaved("app1")
    await rebuild_site(site)


async def lose_all_hosts_and_storage(site: Site, _playbook: list[str]) -> None:
    await site.power_off()
    shutil.rmtree(site.cluster.root / "shared")
    await rebuild_site(site, "--lost-pool shared")


async def rebuild_site(site: Site, options: str = "") -> None:
    cluster = site.cluster
    _fetch_from_bucket, restore_state, restore_vms = command_blocks(
        "#recover-a-site-without-ansible"
    )
    await cluster["node1"].reinstall()
    await run_blocks(cluster, restore_state)
    for name in ("node2", "node3"):
        await cluster[name].reinstall()
        await cluster.join(name)
    await run_blocks(cluster, f"{restore_vms.strip()} {options}")
    await site.finish_recovery()


SCENARIOS: dict[str, Callable[[Site, list[str]], Awaitable[None]]] = {
    "one host, or several as long as the others have a quorum": lose_node,
    "the system disk of one node": lose_system_disk,
    "the VM storage of a node that is still reachable": lose_vm_storage,
    "the Raft log of one node": lose_one_log,
    "the Raft log of every node": lose_all_logs,
    "the quorum, temporarily": lose_quorum_temporarily,
    "the quorum, permanently": lose_quorum_permanently,
    "nothing, but all hosts have new addresses": change_all_addresses,
    "all hosts, but not their pools": lose_all_hosts,
    "all hosts and their storage": lose_all_hosts_and_storage,
}
"""By the row's second column. A scenario gets the command blocks to which its row links."""
POOL_ROWS = {"the drive of a pool", "the newest writes to a pool or a host"}
"""The rows that need a local pool, which test_host_failures.py covers."""


def test_each_row_has_a_scenario_and_commands() -> None:
    rows = table_rows()
    assert rows.keys() == SCENARIOS.keys() | POOL_ROWS
    assert all(command_blocks(rows[row]) for row in SCENARIOS)


@pytest.mark.slow
@pytest.mark.parametrize("row", SCENARIOS, ids=lambda row: SCENARIOS[row].__name__)
async def test_row(cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, row: str) -> None:
    monkeypatch.setattr("blixard.model.schedule.EVERY_SECONDS_MIN", SCHEDULE_SECONDS)
    monkeypatch.setattr("blixard.scheduler.backup.due.RETRY_SECONDS", (SCHEDULE_SECONDS,))
    site = Site(cluster)
    await site.build()
    await SCENARIOS[row](site, command_blocks(table_rows()[row]))
    await site.assert_recovered()
