"""Sets nodes up for native TLS, each with its own certificate directory and ports."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from blixard.config import settings as s
from blixard.daemon.migration.native_tls import NativeTlsMigrations
from blixard.hypervisor.host import tcp_sockets
from blixard.hypervisor.host.migration_tls import CertificateDirectory
from tests.support.migration.tunnels import TunnelHost


def _can_abort() -> bool:
    try:
        tcp_sockets.check_can_abort()
    except OSError:
        return False
    return True


needs_abort = pytest.mark.skipif(not _can_abort(), reason="aborting sockets needs CAP_NET_ADMIN")


def set_up_directory(root: Path) -> CertificateDirectory:
    """Create a certificate directory, and a qemu.conf that names it."""
    directory = CertificateDirectory(root / "pki", root / "qemu.conf")
    directory.path.mkdir(mode=0o750, exist_ok=True)
    directory.qemu_conf.write_text(
        f'migrate_tls_x509_cert_dir = "{directory.path}"\nmigrate_tls_x509_verify = 1\n'
    )
    return directory


def free_ports(count: int) -> str:
    """Return a range of loopback ports that are free now."""
    while True:
        with ExitStack() as bound:
            first = bound.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
            try:
                for port in range(first + 1, first + count):
                    bound.enter_context(socket.create_server(("127.0.0.1", port)))
            except (OSError, OverflowError):
                continue
            return f"{first}-{first + count - 1}"


class NativeNode:
    """A node's real tunnel and its native TLS setup, without a daemon."""

    def __init__(self, host: TunnelHost, *, ports: int = 8) -> None:
        self.host = host
        self.directory = set_up_directory(host.vm.parent)
        self.settings = s.Settings(
            node=s.Node(name=host.name, run_dir=str(host.vm.parent)),
            migration=s.Migration(bind_address="127.0.0.1:0", native_ports=free_ports(ports)),
        )
        self.native = self.new_daemon()

    def new_daemon(self) -> NativeTlsMigrations:
        """Return the setup that a newly started daemon has."""
        return NativeTlsMigrations(
            self.settings, self.host.tunnels, on_failure=_raise, directory=self.directory
        )

    @property
    def files(self) -> set[str]:
        """The names of the files in the certificate directory."""
        return {path.name for path in self.directory.path.iterdir()}

    async def close(self) -> None:
        await self.native.close()
        await self.host.tunnels.close()


def _raise(error: BaseException) -> None:
    raise error
