"""Two lab hosts for bench.migration.live, in one cluster, whose libvirt daemons connect over
TCP.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.migration.guest import boot_sector
from bench.report import Progress
from blixard.client.blocking import Client
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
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
        LabCluster(lab, NAMES, directory)
        token = first.run("blixard", "token", "create", "--quiet", "--role=admin", "--name=bench")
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

    def other(self, host: Host) -> Host:
        """Return the other host."""
        return next(candidate for candidate in self.hosts.values() if candidate is not host)

    @property
    def versions(self) -> dict[str, str]:
        """The versions of libvirt and QEMU."""
        output = self.hosts[NAMES[0]].run("virsh", "version")
        lines = dict(line.split(": ", 1) for line in output.splitlines() if ": " in line)
        return {
            "libvirt": lines["Using library"].removeprefix("libvirt "),
            "qemu": lines["Running hypervisor"].removeprefix("QEMU "),
        }


@contextmanager
def two_hosts(progress: Progress, image_mb: int) -> Iterator[Hosts]:
    """Create a temporary lab and upload the guests' image to one of its hosts."""
    lab = Lab(f"bench-{os.getpid()}")
    with TemporaryDirectory() as directory:
        try:
            progress("creating two hosts")
            lab("up", "--hosts", str(len(NAMES)))
            with Hosts(lab, Path(directory)) as hosts:
                progress(f"uploading an image of {image_mb} MB")
                image = Path(directory) / "image.raw"
                with image.open("wb") as file:
                    file.write(boot_sector())
                    file.writelines(os.urandom(MB) for _ in range(image_mb - 1))
                    file.truncate(image_mb * MB)
                hosts.client.upload_image(image, *IMAGE.split(":"))
                image.unlink()
                yield hosts
        finally:
            lab("down")


def sent_bytes(host: Host) -> int:
    """Return the bytes that a host has sent, including the headers that its kernel adds."""
    lines = Path(f"/proc/{host.init}/net/dev").read_text().splitlines()
    return sum(
        int(line.partition(":")[2].split()[8])
        for line in lines[2:]
        if line.split(":")[0].strip() == "host0"
    )
