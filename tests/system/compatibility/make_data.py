"""Creates the data archives of the last release: the files that a stopped node leaves.

    python -m tests.system.compatibility.make_data raft
    python -m tests.system.compatibility.make_data etcd

Needs a checkout whose history has that release. An archive also contains the API's replies, and
the archive for etcd contains a snapshot of etcd.
"""

from __future__ import annotations

import asyncio
import json
import socket
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from blixard.client.blocking import Client
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.security.sign_in import redeem
from tests.support.waiting import is_unavailable, wait_until
from tests.system.compatibility import timeless, work_0_17
from tests.system.compatibility.cluster_0_13 import populated_cluster
from tests.system.compatibility.version import (
    ETCD_SNAPSHOT,
    LAST_RELEASE,
    ROOT_MARK,
    etcd_settings,
    rewrite_paths,
    run_workload,
    run_workload_0_13,
    run_workload_0_16,
    run_workload_0_17,
    run_workload_0_18,
    run_workload_0_19,
)

SETTINGS = {
    "consensus.snapshot_every_entries": "20",
    # The long lease keeps the VMs of n2 from failing over before a test asks for that.
    "ha.lease_seconds": "3600",
    **timeless.SETTINGS,
    **work_0_17.SETTINGS,
}
REPLIES = {
    "seen.json": run_workload,
    "seen-0.13.json": run_workload_0_13,
    "seen-0.16.json": run_workload_0_16,
    "seen-0.17.json": run_workload_0_17,
    "seen-0.18.json": run_workload_0_18,
    "seen-0.19.json": run_workload_0_19,
}


def create_archive(*, on_etcd: bool) -> None:
    """Populate a node, stop it, and archive its files."""
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        root = stack.enter_context(scratch_directory())
        old_version = extract_version(LAST_RELEASE.commit, work / "earlier")
        server = stack.enter_context(etcd(work)) if on_etcd else None
        settings = SETTINGS | (etcd_settings(server) if server else {})
        daemon = asyncio.run(_surviving_voter(old_version, root, settings))
        if server:
            _save_snapshot(server, daemon.root / ETCD_SNAPSHOT)
        rewrite_paths(daemon.data_dir, str(daemon.root), ROOT_MARK)
        with tarfile.open(
            LAST_RELEASE.etcd_data if server else LAST_RELEASE.data, "w:xz"
        ) as packed:
            for name in ("data", "nas", "nas.key", "pools", *([ETCD_SNAPSHOT] if server else [])):
                packed.add(daemon.root / name, name, filter=_reset_owner)


async def _surviving_voter(
    old_version: Path, root: Path, settings: Mapping[str, str]
) -> DaemonProcess:
    """The last of three voters, with pools and an encrypted store. Node n2 died with armed VMs."""

    def finish(cluster: Cluster) -> None:
        voter = cluster.daemons["n1"]
        target = voter.endpoint, str(voter.data_dir)
        run_workload_0_16(old_version, "fill", voter.endpoint, str(timeless.SECONDS))
        run_workload_0_17(old_version, "fill", *target, str(root / "nas"))
        run_workload_0_18(old_version, "fill", *target)
        run_workload_0_18(old_version, "trash", *target)
        run_workload_0_19(old_version, "fill", *target, str(root / "pools"))
        link = run_workload_0_13(old_version, "sign-in", voter.endpoint).strip()
        (voter.data_dir / "session").write_text(redeem(voter, link)["token"])
        with Client(voter.endpoint) as client:
            _add_standby_address(client, cluster.daemons["n3"])
            _lose_other_nodes(client, cluster)
        for file, run in REPLIES.items():
            (voter.data_dir / file).write_text(run(old_version, "look", voter.endpoint))
        voter.stop()
        (voter.data_dir / "permits").unlink()  # a link into the run directory
        (root / "token").rename(voter.data_dir / "token")
        for name in ("nas", "nas.key", "pools"):
            (root / name).rename(voter.root / name)
        rewrite_paths(voter.data_dir, str(cluster.daemons["n2"].root), ROOT_MARK)

    timeless.backdate(old_version)
    async with populated_cluster(old_version, root, settings) as cluster:
        await asyncio.to_thread(finish, cluster)
    return cluster.daemons["n1"]


def _add_standby_address(client: Client, daemon: DaemonProcess) -> None:
    """A standby address needs a listener on all addresses, and therefore a port of its own."""
    with socket.socket() as probe:
        probe.bind(("", 0))
        port = probe.getsockname()[1]
    assert daemon.stop() == 0
    daemon.settings |= {
        "cluster.bind_address": f"0.0.0.0:{port}",
        "cluster.advertise_address": f"127.19.0.3:{port}",
        "cluster.standby_addresses": f"127.19.1.3:{port}",
    }
    daemon.start()
    wait_until(
        lambda: any(member.standby_addresses for member in client.members().members),
        "the standby address",
        ignore=is_unavailable,
    )


def _lose_other_nodes(client: Client, cluster: Cluster) -> None:
    cluster.daemons["n2"].kill()
    for name, voters in (("n2", 2), ("n3", 1)):
        client.set_member_role(name, MemberRole.AGENT)
        wait_until(
            lambda: sum(member.votes for member in client.members().members),
            f"{name} has no vote",
            holds=lambda count, voters=voters: count == voters,
        )
    cluster.daemons["n3"].kill()
    # Otherwise each test would see the nodes become unreachable, or wait for that.
    wait_until(lambda: sum(bool(node.silent_since_ms) for node in client.nodes().nodes) == 2)


def _save_snapshot(server: Etcd, path: Path) -> None:
    """Save etcd's keys without their history, which would only enlarge the archive."""
    (status,) = json.loads(server.ctl("endpoint", "status", "--write-out", "json"))
    server.ctl("compact", "--physical", str(status["Status"]["header"]["revision"]))
    server.ctl("defrag")
    server.ctl("snapshot", "save", str(path))


def _reset_owner(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Remove the user and group of the archive's creator."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member


if __name__ == "__main__":
    if sys.argv[1:] not in (["raft"], ["etcd"]):
        sys.exit("usage: python -m tests.system.compatibility.make_data raft|etcd")
    try:
        create_archive(on_etcd=sys.argv[1] == "etcd")
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stderr}")
