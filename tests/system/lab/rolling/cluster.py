"""A lab cluster for the rolling playbook, with guests that this machine pings throughout.

The guests' network uses the bridge ``br1``, whose uplink is ``guest0``. That device stands for a
second NIC: it is a veth device whose peer is connected to the lab's network.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from blixard.model.network import NetworkSpec
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.drains.by_playbook import rolling
from tests.system.lab.drains.playbook import Playbook
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment
from tests.system.lab.moves.host import Host
from tests.system.lab.road import bridge
from tests.system.lab.rolling.pings import Pinger, longest_loss

GUEST_IMAGE = ROOT / ".cache/guest/tiny-debian.qcow2"
IMAGE, NETWORK = "tiny", "guests"
NIC_FILE = "/etc/systemd/network/06-guest0.netdev"
"""Without this file, a host boots without the guests' NIC."""
BOOT_SECONDS = 900.0
LOST_PINGS_MAX = 10
"""A live migration can drop a few consecutive pings."""
CANARY = {
    "blixard_canary": True,
    "blixard_verify_image": str(GUEST_IMAGE),
    "blixard_verify_timeout": int(BOOT_SECONDS),
}

_NO_ADDRESS = "[Link]\nRequiredForOnline=no\n[Network]\nLinkLocalAddressing=no\n"
_NETWORK_FILES = {
    "06-br1.netdev": "[NetDev]\nName=br1\nKind=bridge\n[Bridge]\nForwardDelaySec=0\n",
    "06-br1.network": f"[Match]\nName=br1\n{_NO_ADDRESS}",
    "06-guest0.netdev": "[NetDev]\nName=guest0\nKind=veth\n[Peer]\nName=vethswitch\n",
    "06-guest0.network": f"[Match]\nName=guest0\n{_NO_ADDRESS}Bridge=br1\n",
    "06-switch.network": f"[Match]\nName=vethswitch\n{_NO_ADDRESS}Bridge={bridge.BRIDGE}\n",
}


class RollingLab:
    """The cluster and its pinged guests."""

    def __init__(self, env: LabEnvironment, stack: ExitStack) -> None:
        self.env = env
        self._stack = stack
        self._pingers: dict[str, Pinger] = {}

    def add_guest(self, node: str, pool: str = "") -> str:
        """Start a guest, ping it from now on, and return its name. A `node` pins the guest."""
        client, number = self.env.cluster_client, len(self._pingers) + 1
        name = f"guest{number}"
        address = f"{self.env.first.address.rpartition('.')[0]}.{200 + number}"
        if not any(vm.spec.name == name for vm in client.list_vms()):
            nics = (NicSpec(network=NETWORK),)
            spec = VmSpec(name=name, image=IMAGE, memory_mib=160, nics=nics, pool=pool)
            client.create_vm(spec, power=Power.RUNNING, on_node=node)
        client.wait_vm(name, [WaitCondition.AGENT], timeout_seconds=BOOT_SECONDS)
        script = f"killall udhcpc; ip address add {address}/24 dev eth0"
        list(client.exec_vm(name, ("sh", "-c", script)))
        self._pingers[name] = self._stack.enter_context(Pinger(address))
        self._pingers[name].take_results()
        return name

    def roll(self, **variables: object) -> Playbook:
        """Start the rolling playbook without package upgrades."""
        return rolling(self.env, **variables)

    def check_pings(self, disconnected: Sequence[str] = ()) -> None:
        """Assert that every guest answers. All but `disconnected` must have kept their network."""
        for name, pinger in self._pingers.items():
            results = pinger.take_results()
            summary = f"{name} answered {sum(results)} of {len(results)} pings"
            print(f"{summary}, and missed at most {longest_loss(results)} in a row")
            assert name in disconnected or longest_loss(results) <= LOST_PINGS_MAX, summary


@contextmanager
def rolling_lab(name: str, guests_on: Sequence[str] = NAMES[:2]) -> Iterator[RollingLab]:
    """Create the lab with a guest on each of the given nodes. The leader is node3.

    If BLIXARD_LAB names a running lab, that lab and its guests are used, and are not removed.
    """
    subprocess.run([ROOT / "scripts/guest-image", GUEST_IMAGE], check=True, capture_output=True)
    existing = os.environ.get("BLIXARD_LAB", "")
    with lab_environment(name, existing, prepare=_add_guest_nic) as env, ExitStack() as stack:
        env.make_witness_leader()
        client = env.cluster_client
        if not any(image.name == IMAGE for image in client.images()):
            client.set_network(NetworkSpec(name=NETWORK, bridge="br1"))
            client.upload_image(GUEST_IMAGE, IMAGE, "1")
        lab = RollingLab(env, stack)
        for node in guests_on:
            lab.add_guest(node)
        yield lab


def _add_guest_nic(host: Host) -> None:
    bridge.make_bridge(host)
    if not host.path(NIC_FILE).exists():
        restore_guest_nic(host)


def restore_guest_nic(host: Host) -> None:
    """Give a host the guests' bridge and its uplink. Both persist across reboots."""
    for name, text in _NETWORK_FILES.items():
        host.path(f"/etc/systemd/network/{name}").write_text(text)
    host.run("networkctl", "reload")
    wait_until(host.path("/sys/class/net/br1/brif/guest0").exists, f"{host.name} has the uplink")
