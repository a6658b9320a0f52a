"""Two lab hosts for bench.migration.live, in one cluster, whose libvirt daemons connect over
TCP.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.migration.guest import boot_sector
from bench.report import Progress
from blixard.client.blocking import Client
from blixard.hypervisor.host import migration_tls
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.operation import Operation
from blixard.security import certificates, migration_certificates
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host

NAMES = ("node1", "node2")
CALL_SECONDS = 300.0
IMAGE = "bench:1"
MB = 10**6
# libvirtd picks up its TCP socket only when it starts, and blixardd activates libvirtd immediately,
# so stop both first. No authentication is needed, because the lab's hosts can reach only each other
# and this machine.
_OPEN_LIBVIRT = """
systemctl is-active --quiet libvirtd-tcp.socket && exit
echo 'auth_tcp = "none"' >> /etc/libvirt/libvirtd.conf
systemctl stop blixardd.service libvirtd.socket libvirtd-ro.socket libvirtd-admin.socket
systemctl stop libvirtd.service
systemctl start libvirtd-tcp.socket libvirtd-ro.socket libvirtd-admin.socket
systemctl start blixardd.service
"""


class Hosts:
    """A context manager for the two hosts. The lab must be up, and may already form a cluster."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.hosts = {name: Host(lab, name) for name in NAMES}
        first = self.hosts[NAMES[0]]
        for host in self.hosts.values():
            host.run("sh", "-c", _OPEN_LIBVIRT)
            if data_path := os.environ.get("BENCH_DATA_PATH"):
                host.set_data_path(data_path)
        LabCluster(lab, NAMES, directory)
        token = first.run("blixard", "token", "create", "--quiet", "--role=admin", "--name=bench")
        self.data_paths: set[str] = set()
        """The data paths that Blixard's migrations have used."""
        self.client = Client(
            f"https://{first.address}:8001",
            token=token.strip(),
            ca_file=str(directory / "ca.pem"),
            timeout=CALL_SECONDS,
            members=False,
        )

    def __enter__(self) -> Hosts:
        return self

    def __exit__(self, *_exc: object) -> None:
        self.client.close()

    def record_data_path(self, migration: Operation) -> None:
        """Record a migration's data path. Fail if the figures would mix two paths."""
        assert migration.data_path is not None, f"operation {migration.id} has no data path"
        self.data_paths.add(migration.data_path.path)
        assert len(self.data_paths) == 1, f"the data path has changed to {migration.data_path}"

    @contextmanager
    def limited_link(self) -> Iterator[None]:
        """Limit the link between the hosts to 1 Gbit/s."""
        self._set_link_rate("1gbit")
        try:
            yield
        finally:
            self._set_link_rate("none")

    def _set_link_rate(self, rate: str) -> None:
        self.hosts[NAMES[0]].lab("up", "--hosts", str(len(NAMES)), "--rate", rate)
        # A daemon remembers the rate of a link for some minutes.
        for host in self.hosts.values():
            host.run("systemctl", "restart", "blixardd", seconds=CALL_SECONDS)
        wait_until(self._is_ready, "both hosts are ready", CALL_SECONDS)

    def _is_ready(self) -> bool:
        try:
            return all(
                member.state is MemberState.READY for member in self.client.members().members
            )
        except BlixardError:
            return False

    def other(self, host: Host) -> Host:
        """Return the other host."""
        return next(candidate for candidate in self.hosts.values() if candidate is not host)

    @property
    def can_compress(self) -> bool:
        """Whether libvirt supports zstd, which the version in Debian 12 does not."""
        return "--comp-zstd-level" in self.hosts[NAMES[0]].run("virsh", "help", "migrate")

    @property
    def versions(self) -> dict[str, str]:
        """The versions of libvirt and QEMU."""
        output = self.hosts[NAMES[0]].run("virsh", "version")
        lines = dict(line.split(": ", 1) for line in output.splitlines() if ": " in line)
        return {
            "libvirt": lines["Using library"].removeprefix("libvirt "),
            "qemu": lines["Running hypervisor"].removeprefix("QEMU "),
        }


def install_certificates(source: Host, target: Host) -> None:
    """Give the two hosts the certificates for ``virsh migrate --tls``.

    They are like Blixard's own, so both sides use the same keys, cipher and DH parameters. Each
    migration by Blixard removes them again, because libvirt has only one directory for them.
    """
    key = certificates.new_key()
    public_key = migration_certificates.public_key_pem(key)
    issued = migration_certificates.issue(public_key, now=datetime.now(UTC))
    on_source, on_target = (
        migration_tls.CertificateDirectory(host.path(str(migration_tls.DIRECTORY)))
        for host in (source, target)
    )
    on_source.write(
        "client", ca=issued.ca, certificate=issued.client, key=certificates.key_pem(key)
    )
    on_target.write("server", ca=issued.ca, certificate=issued.server, key=issued.server_key)


@contextmanager
def lab_hosts(name: str, *options: str) -> Iterator[Hosts]:
    """Create a temporary lab, with further options for ``scripts/lab up``.

    Two environment variables change the defaults: BENCH_RELEASE is passed to
    ``scripts/lab up --release``, and BENCH_DATA_PATH becomes the setting ``migration.data_path``.
    """
    if release := os.environ.get("BENCH_RELEASE"):
        options += ("--release", release)
    lab = Lab(name)
    try:
        lab("up", "--hosts", str(len(NAMES)), *options)
        with TemporaryDirectory() as directory, Hosts(lab, Path(directory)) as hosts:
            yield hosts
    finally:
        lab("down")


@contextmanager
def two_hosts(progress: Progress, image_mb: int, *, dirtying: bool = True) -> Iterator[Hosts]:
    """Create a temporary lab and upload the guests' image to one of its hosts.

    :param dirtying: see `boot_sector`.
    """
    progress("creating two hosts")
    with lab_hosts(f"bench-{os.getpid()}") as hosts:
        progress(f"uploading an image of {image_mb} MB")
        with TemporaryDirectory() as directory:
            image = Path(directory) / "image.raw"
            with image.open("wb") as file:
                file.write(boot_sector(dirtying=dirtying))
                file.writelines(os.urandom(MB) for _ in range(image_mb - 1))
                file.truncate(image_mb * MB)
            hosts.client.upload_image(image, *IMAGE.split(":"))
        yield hosts


def sent_bytes(host: Host) -> int:
    """Return the bytes that a host has sent, including the headers that its kernel adds."""
    lines = Path(f"/proc/{host.init}/net/dev").read_text().splitlines()
    return sum(
        int(line.partition(":")[2].split()[8])
        for line in lines[2:]
        if line.split(":")[0].strip() == "host0"
    )
