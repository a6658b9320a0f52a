"""A package whose new versions appear in the mirrors of a lab's hosts."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.programs.debian_package import build_package, index_entry
from tests.system.lab.moves.host import Host

NAME = "demo-kernel"
ASKS_FOR_REBOOT = "touch /run/reboot-required"


class Updates:
    """Installs the package's first version on the hosts."""

    def __init__(self, hosts: Iterable[Host], name: str = NAME) -> None:
        self._hosts, self.name = list(hosts), name
        # A lab that BLIXARD_LAB names can have versions from an earlier run.
        self.version = len(list(self._hosts[0].path("/srv/mirror").glob(f"{name}_*.deb")))
        self.publish("true")
        for host in self._hosts:
            host.run("dpkg", "--install", f"/srv/mirror/{name}_{self.version}.deb")

    def publish(self, postinst: str = ASKS_FOR_REBOOT, files: Mapping[str, str] = {}) -> None:
        """Offer the next version. The hosts' package lists stay as they are."""
        self.version += 1
        with TemporaryDirectory() as directory:
            package = build_package(Path(directory), self.name, self.version, postinst, files)
            for host in self._hosts:
                host.path(f"/srv/mirror/{package.name}").write_bytes(package.read_bytes())
                with host.path("/srv/mirror/Packages").open("a") as index:
                    index.write(index_entry(package))

    def updated_hosts(self) -> list[str]:
        """Return the hosts that have unpacked the latest version."""
        query = ("dpkg-query", "--show", "--showformat=${Version}", self.name)
        return [host.name for host in self._hosts if host.run(*query) == str(self.version)]
