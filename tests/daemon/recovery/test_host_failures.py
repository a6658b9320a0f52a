"""Each common failure of one host, alone and as one of three, repaired as the manual advises.

The advice is the plan of the playbook recover, and then the remedies in ``blixard status``.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.problem import Severity
from blixard.model.replicated.members import MemberRole
from tests.support import recover_playbook
from tests.support.clusters.operated import WAIT_SECONDS, Host, OperatedCluster, write_texts
from tests.support.remedies import advised_commands
from tests.support.runbook import run_blocks
from tests.support.storage.local_pool import create_pool, disk_files, pool_layout, read_disks
from tests.support.waiting import is_unavailable, until

OLD, SAVED, UNSAVED = "old", "saved", "unsaved"
"""The writes before the storage's own snapshot, before the backup or replica, and after those."""
LOST = ""
KEPT = ("fake", "permits")
"""A rollback revives no guest of the fake backend, and each daemon rewrites the run permits."""


@dataclass
class Site:
    """The VMs ``replicated``, ``backed-up`` and ``plain`` run in the local pool of `host`.

    A single host has no replicated VM.
    """

    cluster: OperatedCluster
    host: Host
    vms: list[str]
    files: dict[str, list[Path]] = field(default_factory=dict)

    @classmethod
    async def build(cls, cluster: OperatedCluster, hosts: int) -> Site:
        if hosts > 1:
            await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
        vms = ["backed-up", "plain", *(["replicated"] if hosts > 1 else [])]
        site = cls(cluster, cluster[f"node{hosts}"], vms)
        await create_pool(cluster)
        await until(
            lambda: cluster.client.pool("fast"),
            holds=lambda pool: not any(node.problem for node in pool.nodes),
        )
        for name in vms:
            disks = f"--image tiny --disk 2MiB --volume {name}-data,size=1MiB --pool fast"
            await cluster.run(f"vm create {name} --node {site.host.name} --memory 64MiB {disks}")
            site.files[name] = disk_files(cluster, name)
        image = pool_layout(cluster, site.host.name).image(cluster.vm("plain").image_sha256)
        await cluster.until(image.exists)
        site.write(OLD)
        await cluster.run("vm backup create backed-up")
        for source in (site.pool, site.host.data_dir):
            shutil.copytree(source, site.snapshot_of(source), ignore=shutil.ignore_patterns(*KEPT))
        site.write(SAVED)
        await cluster.run("vm backup create backed-up")
        if hosts > 1:
            await cluster.replicate("replicated")
        await cluster.run(f"cluster backup {cluster.root}/cluster.state")
        shutil.copytree(site.host.data_dir / "pki", cluster.root / "safe/pki")
        return site

    @property
    def is_alone(self) -> bool:
        return len(self.cluster.hosts) == 1

    @property
    def pool(self) -> Path:
        (directory,) = (self.cluster.root / "fast").glob(f"blixard-local-*-{self.host.name}")
        return directory

    def snapshot_of(self, directory: Path) -> Path:
        return self.cluster.root / "snapshots" / directory.name

    def write(self, text: str) -> None:
        for name, files in self.files.items():
            write_texts(files, f"{name} {text}")

    def roll_back(self, directory: Path) -> None:
        for path in directory.iterdir():
            if path.name not in KEPT:
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        shutil.copytree(self.snapshot_of(directory), directory, dirs_exist_ok=True)

    async def take_down(self, *, guests_survive: bool = False) -> None:
        """Stop the host, with writes that no replication has had the chance to copy."""
        if not self.is_alone:
            await self.cluster.lose(self.host.name, guests_survive=guests_survive)
        else:
            await (self.host.stop() if guests_survive else self.host.power_off())
        self.write(UNSAVED)

    async def recover(self, **variables: list[str]) -> None:
        """Run the playbook, whose plan must have announced each VM that it cannot bring back."""
        plan = await recover_playbook.plan(self.cluster, **variables)
        failed = await recover_playbook.carry_out(self.cluster, plan)
        announced = {name for name in self.vms if f"VM {name} has no usable" in str(plan["losses"])}
        assert failed.keys() == announced, (plan, failed)

    async def recover_site(self) -> None:
        plan = await recover_playbook.plan(self.cluster, has_state_backup=True)
        assert (plan["method"], plan["obstacles"]) == ("site", [])
        await self.host.stop()
        await run_blocks(self.cluster, "blixardd --restore cluster.state --keys /safe/pki")
        await self.host.start()
        await recover_playbook.restore_vms(self.cluster, "--hosts-are-off", "node1")

    async def return_to_newer_copies(self) -> None:
        for name in set(self.vms) - {"plain"}:
            problem = await self.cluster.problem("vm_rolled_back", f"vm/{name}")
            for command in advised_commands(problem.remedy):
                await self.cluster.run(shlex.join(command))
            await self.cluster.run(f"vm start {name}")

    async def assert_in_use(self, name: str, text: str) -> None:
        await self.cluster.until(lambda: self.cluster.vm(name).state == "running")
        assert read_disks(self.cluster, name) == [f"{name} {text} {disk}" for disk in (0, 1)]

    async def assert_status_names(self, lost_vms: set[str], lost_nodes: set[str]) -> None:
        expected = {f"vm/{name}" for name in lost_vms} | {f"node/{name}" for name in lost_nodes}
        await until(
            self.cluster.client.problems,
            f"exactly {expected} have critical problems",
            WAIT_SECONDS,
            holds=lambda reply: (
                {p.subject for p in reply.problems if p.severity is Severity.CRITICAL} == expected
            ),
            ignore=is_unavailable,
            poll_seconds=2,
        )

    async def unlisted_files(self) -> set[Path]:
        """Return the disks on running hosts that no VM uses, and that no list shows."""
        cluster, found = self.cluster, set()
        used = {path for name in self.vms if self.is_up(name) for path in disk_files(cluster, name)}
        for host in (host for host in cluster.hosts.values() if host.daemon):
            entries = (await cluster.client.unused_data(node=host.name)).entries
            listed = [Path(path) for entry in entries for path in entry.paths]
            replicas = [
                f"/standby/{vm.uuid}"
                for vm in cluster.state.vms.values()
                if any(replica.node == host.name for replica in vm.kept_standbys)
            ]
            for root in (host.data_dir, *(cluster.root / "fast").glob(f"*-{host.name}")):
                found |= {
                    path
                    for path in root.rglob("*.qcow2")
                    if path not in used and not any(map(path.is_relative_to, listed))
                    if not any(replica in str(path) for replica in replicas)
                }
        return found

    def is_up(self, vm: str) -> bool:
        return self.cluster[self.cluster.vm(vm).node].daemon is not None


async def lose_log(site: Site) -> None:
    await site.take_down(guests_survive=True)
    boot_id = site.host.boot_id
    shutil.rmtree(site.host.data_dir / "raft")
    await site.recover()
    assert site.host.boot_id == boot_id


async def damage_log(site: Site) -> None:
    await site.take_down(guests_survive=True)
    for path in (site.host.data_dir / "raft/entries").iterdir():
        path.write_bytes(b"unreadable" * 100)
    await site.recover()


async def lose_system_disk(site: Site) -> None:
    await site.take_down()
    await site.host.reinstall()
    await (site.recover_site() if site.is_alone else site.recover())


async def lose_pool_drive(site: Site) -> None:
    await site.take_down()
    shutil.rmtree(site.pool)
    await site.host.start()
    await site.cluster.problem("pool_empty", "pool/fast")
    await site.recover(replaced_drives=[f"{site.host.name}:fast"])


async def lose_host(site: Site) -> None:
    await site.take_down()
    shutil.rmtree(site.pool)
    if site.is_alone:
        await site.host.reinstall()
        await site.recover_site()
    else:
        await site.recover(unreachable=[site.host.name], lost_nodes=[site.host.name])


async def roll_back_pool(site: Site) -> None:
    await site.take_down()
    site.roll_back(site.pool)
    await site.host.start()
    await site.return_to_newer_copies()


async def roll_back_host(site: Site) -> None:
    await site.take_down()
    site.roll_back(site.pool)
    site.roll_back(site.host.data_dir)
    await boot_with_old_log(site)
    await site.recover()
    await site.return_to_newer_copies()


async def boot_with_old_log(site: Site) -> None:
    """The other voters notice the old log, and the daemon then ends. A single host cannot tell."""
    with suppress(BlixardError):  # The leader's first heartbeat may arrive during the start.
        await site.host.start()
    if not site.is_alone:
        await site.cluster.until((site.host.data_dir / "raft/log-lost").exists)
        site.host.kill()
        site.cluster.crashes.clear()


Failure = Callable[[Site], Awaitable[None]]
OUTCOMES: dict[Failure, tuple[str, str]] = {
    lose_log: (UNSAVED, UNSAVED),
    damage_log: (UNSAVED, UNSAVED),
    lose_system_disk: (UNSAVED, UNSAVED),
    lose_pool_drive: (SAVED, LOST),
    lose_host: (SAVED, LOST),
    roll_back_pool: (SAVED, OLD),
    roll_back_host: (SAVED, OLD),
}
"""The newest surviving write of a VM with a replica or a backup, and of a VM with neither."""
IN_CI = {(lose_system_disk, 3), (lose_host, 3), (lose_log, 1)}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """The marker ``long`` would leave the other cases without a run in virtual time."""
    cases = [(failure, hosts) for failure in OUTCOMES for hosts in (1, 3)]
    is_long = metafunc.config.getoption("--long")
    metafunc.parametrize(("failure", "hosts"), [c for c in cases if is_long or c in IN_CI])


@pytest.mark.slow
@pytest.mark.virtual_time  # A real daemon with an outdated log would end the test's process.
async def test_the_newest_surviving_write_is_in_use(
    cluster: OperatedCluster, failure: Failure, hosts: int
) -> None:
    site, (protected, plain) = await Site.build(cluster, hosts), OUTCOMES[failure]
    await failure(site)
    if cluster.state.restore_pause:
        await cluster.run("cluster recovery resume")
    expected = dict.fromkeys(site.vms, protected) | {"plain": plain}
    for name, text in expected.items():
        if text != LOST:
            await site.assert_in_use(name, text)
    await site.assert_status_names(
        {name for name, text in expected.items() if text == LOST},
        {name for name, host in cluster.hosts.items() if host.daemon is None},
    )
    assert await site.unlisted_files() == set()
