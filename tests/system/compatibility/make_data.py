"""Creates the kept data of a released version: what a node of that version leaves when stopped.

    python -m tests.system.compatibility.make_data 0.10.0

Needs a checkout whose history has that version. The archive also has what a caller saw in the data.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ANY_PORT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.version import (
    RELEASES,
    ROOT_MARK,
    V0_5,
    Release,
    moved,
    worked,
    worked_0_10,
)

SETTINGS = {"consensus.snapshot_every_entries": "20"}


def make(release: Release) -> None:
    """Fill a node, stop it, and pack what it leaves."""
    with tempfile.TemporaryDirectory() as name, scratch_directory() as root:
        work = Path(name)
        earlier = extract_version(release.commit, work / "earlier")
        if release is V0_5:
            daemon = _single_node(earlier, root, work)
        else:
            daemon = asyncio.run(_replica_node(earlier, root, work))
        (work / "token").rename(daemon.data_dir / "token")
        moved(daemon.data_dir, str(daemon.root), ROOT_MARK)
        with tarfile.open(release.data, "w:xz") as packed:
            for folder in ("data", "nas", "qcow2"):
                if (daemon.root / folder).exists():
                    packed.add(daemon.root / folder, folder, filter=_nobodys)


def _single_node(earlier: Path, root: Path, work: Path) -> DaemonProcess:
    daemon = DaemonProcess(root, program=earlier, settings=SETTINGS)
    try:
        daemon.start()
        worked(earlier, "fill", daemon.endpoint, str(work))
        (daemon.data_dir / "seen.json").write_text(worked(earlier, "look", daemon.endpoint))
        daemon.stop()
    finally:
        daemon.close()
    return daemon


async def _replica_node(earlier: Path, root: Path, work: Path) -> DaemonProcess:
    """The only voter of a cluster, with a backup store and the replica of an agent node's VM."""

    def fill(founder: DaemonProcess) -> None:
        (founder.root / "nas").mkdir()
        (founder.root / "qcow2").mkdir()
        worked(earlier, "fill", founder.endpoint, str(work))
        worked_0_10(earlier, "back-up", founder.endpoint, str(founder.data_dir))
        worked_0_10(earlier, "write-replica", str(founder.root / "qcow2"))

    def finish(founder: DaemonProcess, agent: DaemonProcess) -> None:
        worked_0_10(earlier, "replicate", founder.endpoint, str(agent.data_dir))
        agent.kill()
        for file, look in (("seen.json", worked), ("seen-backups.json", worked_0_10)):
            (founder.data_dir / file).write_text(look(earlier, "look", founder.endpoint))
        founder.stop()

    cluster = Cluster(
        root,
        size=1,
        agents=1,
        program=earlier,
        settings=SETTINGS | dict.fromkeys(("p2p.bind_address", "migration.bind_address"), ANY_PORT),
        member_settings={"n1": {"backup.stores": f"nas={root}/n1/nas"}},
        on_bootstrapped=fill,
    )
    async with cluster:
        await asyncio.to_thread(finish, cluster.daemons["n1"], cluster.daemons["a1"])
    return cluster.daemons["n1"]


def _nobodys(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Without who made it; sockets are no data."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member


if __name__ == "__main__":
    by_version = {release.version: release for release in RELEASES}
    if len(sys.argv) != 2 or sys.argv[1] not in by_version:
        sys.exit(f"usage: python -m tests.system.compatibility.make_data {'|'.join(by_version)}")
    try:
        make(by_version[sys.argv[1]])
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stderr}")
