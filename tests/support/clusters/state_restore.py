"""Backs up the state of an `OperatedCluster`, and later restores it under the running guests."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.daemon.cluster.force_new_cluster import prepare_from_backup
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.data_directory import REQUEST_FILE
from blixard.daemon.joining.rejoin import rejoin
from blixard.model.replicated.members import MemberRole
from blixard.state.cluster import ClusterState
from tests.support.clusters.etcd import Etcd
from tests.support.clusters.operated import WAIT_SECONDS, Host, OperatedCluster
from tests.support.waiting import is_unavailable, until


def restore_log(host: Host, backup: Path) -> ClusterState:
    """Do what ``blixardd --restore`` does on a host that has lost its log. Blocking."""
    shutil.rmtree(host.data_dir / "raft")
    recovery = prepare_from_backup(host.load_settings(), backup, unix_ms())
    recovery.replace_log(unix_ms())
    return recovery.state


def forget_cluster(host: Host) -> None:
    """Prepare a stopped host for joining again."""
    for name in ("raft", "pki"):
        shutil.rmtree(host.data_dir / name)


class RaftRestore:
    """Restores a file from ``blixard cluster backup`` on node1, and joins the other hosts."""

    def __init__(self, cluster: OperatedCluster) -> None:
        self.cluster, self.backup = cluster, cluster.root / "cluster.state"

    async def save(self) -> None:
        await self.cluster.client.backup_state(self.backup, overwrite=True)

    async def restore(self, *returning: str) -> None:
        """Restore the state, and bring back node1 and the `returning` nodes."""
        for host in reversed(self.cluster.hosts.values()):
            await host.stop()
        await asyncio.to_thread(self._replace_logs)
        await self.cluster["node1"].start()
        await self.bring_back(*returning)

    async def bring_back(self, *names: str) -> None:
        """Return when the nodes have caught up, and all reachable VMs are examined."""
        cluster = self.cluster
        for name in names:
            await self._rejoin(name)
        await until(
            cluster.client.recovery_plan,
            seconds=WAIT_SECONDS,
            holds=lambda plan: not (plan.is_catching_up or {*names} & {*plan.awaited_nodes}),
            ignore=is_unavailable,
        )
        await cluster.until(
            lambda: (
                not any(
                    vm.unexamined and cluster[vm.node].daemon for vm in cluster.state.vms.values()
                )
            )
        )

    def _replace_logs(self) -> None:
        restore_log(self.cluster["node1"], self.backup)

    async def _rejoin(self, name: str) -> None:
        cluster, host = self.cluster, self.cluster[name]
        shutil.rmtree(host.data_dir / "raft")
        token, _ = await cluster.client.create_enrolment(role=MemberRole.LEARNER)
        await rejoin(host.load_settings(), [cluster["node1"].daemon.addresses["https"]], token)
        await cluster.bring_back(name)


class RolledBackLogs(RaftRestore):
    """Stands for etcd in virtual time: all logs go back, and the nodes stay members."""

    async def save(self) -> None:
        hosts = self.cluster.hosts.values()
        for host in reversed(hosts):
            await host.stop()
            shutil.copytree(host.data_dir / "raft", self.backup / host.name)
        for host in hosts:
            await self.cluster.bring_back(host.name)

    def _replace_logs(self) -> None:
        for host in self.cluster.hosts.values():
            shutil.rmtree(host.data_dir / "raft")
            shutil.copytree(self.backup / host.name, host.data_dir / "raft")
            (host.data_dir / REQUEST_FILE).touch()

    async def _rejoin(self, name: str) -> None:
        await self.cluster.bring_back(name)


class EtcdCluster(OperatedCluster):
    """Keeps its log in a real etcd."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch, server: Etcd) -> None:
        self.server = server
        super().__init__(root, monkeypatch)

    def _new_host(self, name: str) -> Host:
        host = super()._new_host(name)
        host.settings["consensus.engine"] = "etcd"
        host.settings["consensus.etcd.endpoints"] = self.server.endpoints
        return host

    @asynccontextmanager
    async def without_quorum(self) -> AsyncIterator[None]:
        await asyncio.to_thread(self.server.kill)
        yield
        await asyncio.to_thread(self.server.start)

    async def add_hosts(self, *names: str, role: MemberRole = MemberRole.VOTER) -> None:
        for name in names:
            self.hosts[name] = self._new_host(name)
            await self.join(name, role)

    async def join(self, name: str, role: MemberRole = MemberRole.VOTER) -> None:
        host = self[name]
        (token := host.root / "token").touch(mode=0o600)
        token.write_text((await self.client.create_enrolment(role=role))[0])
        host.settings["cluster.join"] = [self["node1"].daemon.addresses["https"]]
        host.settings["cluster.join_token_file"] = str(token)
        await self.bring_back(name)


class EtcdRestore(RolledBackLogs):
    """Restores a snapshot of etcd."""

    cluster: EtcdCluster

    async def save(self) -> None:
        await asyncio.to_thread(self.cluster.server.ctl, "snapshot", "save", str(self.backup))

    def _replace_logs(self) -> None:
        server = self.cluster.server
        server.kill()
        server.restore(self.backup)
        server.start()
        server.ctl("endpoint", "health")
        for host in self.cluster.hosts.values():
            (host.data_dir / REQUEST_FILE).touch()

    async def _rejoin(self, name: str) -> None:
        if name in self.cluster.state.members:
            await self.cluster.bring_back(name)
            return
        data_dir = self.cluster[name].data_dir  # The host has joined after the snapshot.
        for directory in ("etcd", "pki"):
            shutil.rmtree(data_dir / directory)
        await self.cluster.join(name)
