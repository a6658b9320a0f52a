"""Guest names and port forwards on the NAT network survive restarts. Uses a private libvirtd."""

from __future__ import annotations

import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from blixard.client import Client
from blixard.model.forward import Forward
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.waiting import wait_until
from tests.system.faults.libvirt_host import LibvirtHost, libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(2400)]

W = WaitCondition
SECONDS = 600.0
WEB = "#!/bin/sh\nmkdir /www && echo hello >/www/index.html && httpd -h /www && echo SERVING\n"
FETCH = (
    "import http.client as h; c = h.HTTPConnection('127.0.0.1', 8080, timeout=30);"
    "c.request('GET', '/'); assert c.getresponse().read() == b'hello\\n'"
)


class NamespacedDaemon(DaemonProcess):
    """A daemon in the namespaces of a private libvirtd, with its own ports and bridges."""

    host: LibvirtHost

    def command(self) -> list[str]:
        return self.host.entering("env", "-C", str(self.program), *super().command())

    def launch(self) -> None:
        # a forked daemon would run outside the namespaces
        with patch("tests.support.programs.daemon._fork_servers", []):
            super().launch()

    def boot(self) -> None:
        """Start the daemon with a new boot ID, as after a host reboot."""
        self.prelude = (
            f"import os; os.environ['BOOT_ID'] = '{uuid.uuid4()}'\n"
            f"open('{self.root}/pid', 'w').write(str(os.getpid()))"
        )
        self.start()

    def kill_inside(self) -> None:
        self.host.inside("kill", "-KILL", (self.root / "pid").read_text())
        self.wait()


@contextmanager
def namespaced_daemon(settings: dict[str, str] | None = None) -> Iterator[NamespacedDaemon]:
    settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg", **(settings or {})}
    with scratch_directory() as root, libvirt_host() as host:
        host.inside("ip", "link", "set", "lo", "up")
        host.inside("ln", "-s", "/proc/self/fd", "/dev/fd")
        daemon = NamespacedDaemon(root, settings=settings)
        daemon.host = host
        daemon.boot()
        try:
            yield daemon
        finally:
            daemon.close()


@pytest.fixture
def daemon() -> Iterator[NamespacedDaemon]:
    with namespaced_daemon() as daemon:
        yield daemon


# poll, because no event reports that a guest is listening


def is_served(host: LibvirtHost) -> bool:
    result = subprocess.run(
        host.entering(sys.executable, "-c", FETCH), capture_output=True, check=False
    )
    return result.returncode == 0


def in_guest(client: Client, *command: str) -> str:
    return b"".join(item.stdout for item in client.exec_vm("db", command)).decode()


def check_names_and_port(client: Client, host: LibvirtHost, name: str) -> None:
    client.wait_vm(name, [W.RUNNING, W.CONSOLE], console_text="SERVING", timeout_seconds=SECONDS)
    client.wait_vm("db", [W.RUNNING, W.AGENT], timeout_seconds=SECONDS)
    address = client.vm(name).spec.nics[0].address
    wait_until(
        lambda: is_served(host),
        "the forwarded port does not reach the guest",
        SECONDS,
        poll_seconds=1,
    )
    for hostname in (name, f"{name}.blixard.internal"):
        wait_until(
            lambda hostname=hostname: (
                f"Address: {address}\n" in in_guest(client, "nslookup", "-type=a", hostname)
            ),
            f"{hostname} is not found",
            SECONDS,
            poll_seconds=1,
        )


def test_names_and_port_forwards_survive_restarts(
    daemon: NamespacedDaemon, guest_image: Path
) -> None:
    host = daemon.host
    with Client(endpoint=daemon.endpoint) as client:
        client.upload_image(guest_image, "tiny", "1")
        forwards = (Forward(host_port=8080, guest_port=80),)
        for name, nic, user_data in (
            ("web", NicSpec(network="nat", forwards=forwards), WEB),
            ("db", NicSpec(network="nat"), ""),
        ):
            spec = VmSpec(name=name, image="tiny", memory_mib=160, nics=(nic,), user_data=user_data)
            client.create_vm(spec, power=Power.RUNNING)
        check_names_and_port(client, host, "web")
        assert in_guest(client, "wget", "-qO-", "http://web.blixard.internal/") == "hello\n"

        in_guest(
            client,
            "sh",
            "-c",
            "printf '#!/bin/sh\\nenv >/tmp/lease' >/tmp/tell; chmod +x /tmp/tell",
        )
        in_guest(client, "udhcpc", "-i", "eth0", "-qn", "-s", "/tmp/tell", "-x", "hostname:bank")
        assert "domain=blixard.internal" in in_guest(client, "cat", "/tmp/lease")
        assert "NXDOMAIN" in in_guest(client, "nslookup", "-type=a", "bank.blixard.internal")

        daemon.kill_inside()
        daemon.start()
        check_names_and_port(client, host, "web")

        host.stop()
        assert is_served(host), "port forwarding must not need libvirtd"
        client.rename_vm("web", "shop")
        host.start()
        check_names_and_port(client, host, "shop")

        daemon.kill_inside()
        for args in (("destroy", "web"), ("destroy", "db"), ("net-destroy", "blixard-nat")):
            host.inside("virsh", *args)
        daemon.boot()
        wait_until(lambda: is_served(host), "the port was not restored", SECONDS, poll_seconds=1)
        check_names_and_port(client, host, "shop")

        client.delete_vm("shop", force=True)
        client.wait_vm("shop", [W.ABSENT], timeout_seconds=SECONDS)
        assert not is_served(host)
        wait_until(
            lambda: "NXDOMAIN" in in_guest(client, "nslookup", "-type=a", "shop.blixard.internal"),
            "the name still resolves",
            SECONDS,
            poll_seconds=1,
        )
