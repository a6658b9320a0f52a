"""Lab hosts that configure their own networks, and runs of the playbook host_network on them."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT

Devices = list[dict[str, object]]

BRIDGE: dict[str, object] = {"name": "br0", "type": "bridge", "ports": ["primary"]}
STATE = "/var/lib/blixard-host-network"
UNMASK = "rm /etc/systemd/system/systemd-{networkd,udev}*; systemctl daemon-reload"
LOOPBACK = "source /etc/network/interfaces.d/*\n\nauto lo\niface lo inet loopback\n\n"


class NetworkHost:
    """One host of a running lab."""

    def __init__(self, lab: Lab, name: str) -> None:
        self.lab = lab
        self.name = name
        self.subnet = f"10.213.{(lab.directory / 'number').read_text().strip()}"
        self.address = f"{self.subnet}.1{name[-1]}"
        self.router = f"{self.subnet}.2"

    def run(self, script: str) -> str:
        """Run a script over a new SSH connection."""
        return self.lab.run_on(self.name, f"set -e; {script}")

    def succeeds(self, script: str) -> bool:
        """Return whether the host is reachable and the script succeeds."""
        return self.lab.try_run("ssh", self.name, script).returncode == 0

    def use_ifupdown(self, stanzas: str) -> None:
        """Configure the network as Debian's installer does, from the next boot on."""
        (self.lab.directory / "hosts" / self.name / "own-network").touch()
        self.run(
            f"echo '{LOOPBACK}{stanzas}' >/etc/network/interfaces; rm -f /etc/systemd/network/*; "
            "systemctl --quiet disable systemd-networkd"
        )

    def power_cycle(self) -> None:
        """Cut the power, and wait until the host has booted again."""
        self.lab("kill", self.name)
        self.lab("start", self.name)

    def links(self) -> dict[str, Any]:
        """Return the kernel's devices by name."""
        return {link["ifname"]: link for link in json.loads(self.run("ip -j -d address"))}

    def configuration(self) -> str:
        """Return what a rollback must restore."""
        return self.run(
            "grep -rs . /etc/network/interfaces /etc/systemd/network* /etc/resolv.conf | sort; "
            "ls -d /sys/class/net/*/; ip -4 -brief address; ip route; "
            "systemctl show -p ActiveState,UnitFileState systemd-networkd"
        )

    @contextmanager
    def launch(self, devices: Devices, *options: str) -> Iterator[subprocess.Popen[str]]:
        """Start the playbook, and kill all its processes at the end of the block."""
        variables = {"blixard_host_network": devices, "ansible_pipelining": True}
        command = [str(Path(sys.executable).with_name("ansible-playbook")), "-iinventories/lab"]
        command += ["blixard.core.host_network", "-l", self.name, "-e", json.dumps(variables)]
        with subprocess.Popen(
            [*command, *options],
            cwd=ROOT,
            env={**os.environ, "BLIXARD_LAB": self.lab.name},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as playbook:
            try:
                yield playbook
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(playbook.pid, signal.SIGKILL)

    def play(self, devices: Devices, *options: str, fails: bool = False) -> str:
        """Run the playbook, and return its output."""
        with self.launch(devices, *options) as playbook:
            output, _ = playbook.communicate()
        assert bool(playbook.returncode) == fails, output
        return output


@contextmanager
def lan_router(host: NetworkHost, addresses: dict[str, str]) -> Iterator[None]:
    """Run a router with DNS on the host's LAN. `addresses` are its DHCP leases by MAC address."""
    on_lan = ["nsenter", f"--net={host.lab.directory}/net"]
    # The machine that runs the lab is on the LAN too, and must not get the router advertisements.
    setup = f"""
        nft 'table bridge router {{ chain output {{
            type filter hook output priority 0; oifname uplink ether type ip6 drop; }}; }}'
        ip address replace {host.router}/24 dev lab
        ip address replace 2001:db8::2/64 dev lab nodad
        echo 1 >/proc/sys/net/ipv4/ip_forward
        echo 1 >/proc/sys/net/ipv6/conf/lab/forwarding"""
    command = [
        *("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"),
        *(f"--dhcp-range={host.subnet}.0,static", f"--dhcp-leasefile={host.lab.directory}/leases"),
        *("--domain=example.test", f"--host-record=nas.example.test,{host.router}"),
        *("--dhcp-range=2001:db8::,ra-only", "--ra-param=lab,10,1800", "--quiet-ra"),
        "--local=/example.test/",
        *(f"--dhcp-host={mac},{address}" for mac, address in addresses.items()),
    ]
    subprocess.run([*on_lan, "sh", "-ec", setup], check=True)
    with subprocess.Popen([*on_lan, *command]) as server:
        try:
            yield
        finally:
            server.terminate()
