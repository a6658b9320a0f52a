"""Creates the data archive of a released version: the files that a stopped node leaves.

    python -m tests.system.compatibility.make_data 0.13.0

Needs a checkout whose history has that version. The archive also contains the API's replies.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from blixard.client.blocking import Client
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ANY_PORT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.security.sign_in import redeem
from tests.support.waiting import wait_until
from tests.system.compatibility import timeless, work_0_17
from tests.system.compatibility.cluster_0_13 import populated_cluster
from tests.system.compatibility.version import (
    RELEASES,
    ROOT_MARK,
    V0_5,
    V0_10,
    V0_16,
    V0_17,
    V0_18,
    Release,
    rewrite_paths,
    run_workload,
    run_workload_0_10,
    run_workload_0_13,
    run_workload_0_16,
    run_workload_0_17,
    run_workload_0_18,
)

SETTINGS = {"consensus.snapshot_every_entries": "20"}


def create_archive(release: Release) -> None:
    """Populate a node, stop it, and archive its files."""
    with tempfile.TemporaryDirectory() as name, scratch_directory() as root:
        work = Path(name)
        old_version = extract_version(release.commit, work / "earlier")
        if release is V0_5:
            daemon = _single_node(old_version, root, work)
        elif release is V0_10:
            daemon = asyncio.run(_replica_node(old_version, root, work))
        else:
            daemon = asyncio.run(_surviving_voter(release, old_version, root, work))
        (work / "token").rename(daemon.data_dir / "token")
        rewrite_paths(daemon.data_dir, str(daemon.root), ROOT_MARK)
        with tarfile.open(release.data, "w:xz") as packed:
            for folder in ("data", "nas", "nas.key", "pools", "qcow2"):
                if (daemon.root / folder).exists():
                    packed.add(daemon.root / folder, folder, filter=_reset_owner)


def _single_node(old_version: Path, root: Path, work: Path) -> DaemonProcess:
    daemon = DaemonProcess(root, program=old_version, settings=SETTINGS)
    try:
        daemon.start()
        run_workload(old_version, "fill", daemon.endpoint, str(work))
        (daemon.data_dir / "seen.json").write_text(
            run_workload(old_version, "look", daemon.endpoint)
        )
        daemon.stop()
    finally:
        daemon.close()
    return daemon


async def _replica_node(old_version: Path, root: Path, work: Path) -> DaemonProcess:
    """The only voter of a cluster, with a backup store and the replica of an agent node's VM."""

    def fill(voter: DaemonProcess) -> None:
        (voter.root / "nas").mkdir()
        (voter.root / "qcow2").mkdir()
        run_workload(old_version, "fill", voter.endpoint, str(work))
        run_workload_0_10(old_version, "back-up", voter.endpoint, str(voter.data_dir))
        run_workload_0_10(old_version, "write-replica", str(voter.root / "qcow2"))

    def finish(voter: DaemonProcess, agent: DaemonProcess) -> None:
        run_workload_0_10(old_version, "replicate", voter.endpoint, str(agent.data_dir))
        agent.kill()
        for file, run in (("seen.json", run_workload), ("seen-backups.json", run_workload_0_10)):
            (voter.data_dir / file).write_text(run(old_version, "look", voter.endpoint))
        voter.stop()

    cluster = Cluster(
        root,
        size=1,
        agents=1,
        program=old_version,
        settings=SETTINGS | dict.fromkeys(("p2p.bind_address", "migration.bind_address"), ANY_PORT),
        member_settings={"n1": {"backup.stores": f"nas={root}/n1/nas"}},
        on_bootstrapped=fill,
    )
    async with cluster:
        await asyncio.to_thread(finish, cluster.daemons["n1"], cluster.daemons["a1"])
    return cluster.daemons["n1"]


async def _surviving_voter(
    release: Release, old_version: Path, root: Path, work: Path
) -> DaemonProcess:
    """The last of three voters, with pools and an encrypted store. Node n2 died with armed VMs."""

    def finish(voter: DaemonProcess) -> None:
        if release.is_at_least(V0_16):
            run_workload_0_16(old_version, "fill", voter.endpoint, str(timeless.SECONDS))
        if release.is_at_least(V0_17):
            directories = str(voter.data_dir), str(root / "nas")
            run_workload_0_17(old_version, "fill", voter.endpoint, *directories)
        if release.is_at_least(V0_18):
            run_workload_0_18(old_version, "fill", voter.endpoint, str(voter.data_dir))
        link = run_workload_0_13(old_version, "sign-in", voter.endpoint).strip()
        (voter.data_dir / "session").write_text(redeem(voter, link)["token"])
        cluster.daemons["n2"].kill()
        with Client(voter.endpoint) as client:
            for name, voters in (("n2", 2), ("n3", 1)):
                client.set_member_role(name, MemberRole.AGENT)
                wait_until(
                    lambda: sum(member.votes for member in client.members().members),
                    f"{name} has no vote",
                    holds=lambda count, voters=voters: count == voters,
                )
            cluster.daemons["n3"].kill()
            # Otherwise each test would see the nodes become unreachable, or wait for that.
            wait_until(
                lambda: sum(bool(node.silent_since_ms) for node in client.nodes().nodes) == 2
            )
        for file, run in (("seen.json", run_workload), ("seen-0.13.json", run_workload_0_13)):
            (voter.data_dir / file).write_text(run(old_version, "look", voter.endpoint))
        if release.is_at_least(V0_16):
            seen = run_workload_0_16(old_version, "look", voter.endpoint)
            (voter.data_dir / "seen-0.16.json").write_text(seen)
        if release.is_at_least(V0_17):
            seen = run_workload_0_17(old_version, "look", voter.endpoint)
            (voter.data_dir / "seen-0.17.json").write_text(seen)
        if release.is_at_least(V0_18):
            seen = run_workload_0_18(old_version, "look", voter.endpoint)
            (voter.data_dir / "seen-0.18.json").write_text(seen)
        voter.stop()
        (voter.data_dir / "permits").unlink()  # a link into the run directory
        (root / "token").rename(work / "token")
        for name in ("nas", "nas.key", "pools"):
            (root / name).rename(voter.root / name)
        rewrite_paths(voter.data_dir, str(cluster.daemons["n2"].root), ROOT_MARK)

    timeless.backdate(old_version)
    # The long lease keeps the VMs of n2 from failing over before a test asks for that.
    settings = SETTINGS | timeless.SETTINGS | {"ha.lease_seconds": "3600"}
    if release.is_at_least(V0_17):
        settings |= work_0_17.SETTINGS
    async with populated_cluster(old_version, root, settings) as cluster:
        await asyncio.to_thread(finish, cluster.daemons["n1"])
    return cluster.daemons["n1"]


def _reset_owner(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Remove the user and group of the archive's creator."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member


if __name__ == "__main__":
    by_version = {release.version: release for release in RELEASES}
    if len(sys.argv) != 2 or sys.argv[1] not in by_version:
        sys.exit(f"usage: python -m tests.system.compatibility.make_data {'|'.join(by_version)}")
    try:
        create_archive(by_version[sys.argv[1]])
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stderr}")
