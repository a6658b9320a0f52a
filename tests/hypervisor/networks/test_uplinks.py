"""A network is unavailable while its bridge has lost its uplink. The devices are real."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.hypervisor.networks import availability
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.uplinks import UplinkMonitor
from tests.support.network.nat import missing_prerequisite
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())


class Host:
    """A network namespace with its own sysfs, and the network lan on the bridge br1."""

    def __init__(self, pid: int, history: Path) -> None:
        self._pid, self.history = pid, history
        self.interfaces = Path(f"/proc/{pid}/root/sys/class/net")
        self.ip("link add br1 up type bridge")
        self.restart_daemon()

    def restart_daemon(self, *isolated: str) -> None:
        monitor = UplinkMonitor(self.history, isolated, self.interfaces)
        self._table = NetworkTable(bridges={"lan": "br1"}, uplinks=monitor)

    def ip(self, *commands: str) -> None:
        command = ["nsenter", f"--target={self._pid}", "--net", "ip", "-batch", "-"]
        subprocess.run(command, input="\n".join(commands), text=True, check=True)

    def plug(self, port: str) -> None:
        self.ip(f"link add {port} up master br1 type veth peer p{port}", f"link set p{port} up")
        state = self.interfaces / port / "brport/state"
        wait_until(lambda: state.read_text() == "3\n", f"{port} forwards")

    def problem(self) -> str:
        return availability.unavailable_networks(self._table).get("lan", "")

    def lost_uplinks(self) -> list[str]:
        return list(availability.lost_uplinks(self._table))


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    command = ["unshare", "--net", "--mount", "sh", "-ec", "mount -t sysfs none /sys; echo; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None and holder.stdout.readline()
        created = Host(holder.pid, tmp_path / "uplinks")
        monkeypatch.setattr(availability, "_INTERFACES", created.interfaces)
        yield created


def test_a_bridge_that_never_had_an_uplink_is_available(host: Host) -> None:
    for port in ("bxu3", "veth1a2b"):
        host.plug(port)
        assert not host.problem()
        host.ip(f"link delete {port}")
        assert not host.problem()


def test_a_loss_is_reported_across_restarts_until_it_is_accepted(host: Host) -> None:
    host.plug("eth1")
    assert not host.problem()
    host.ip("link delete eth1", "tuntap add vnet0 mode tap", "link set vnet0 master br1 up")
    host.restart_daemon()
    assert host.problem().startswith("the bridge br1 has lost its uplink: ")
    host.restart_daemon("br1")
    assert not host.problem()
    host.restart_daemon()
    assert not host.problem()


def test_any_uplink_with_a_carrier_is_enough(host: Host) -> None:
    host.plug("eth1")
    assert not host.problem()
    host.ip("link set peth1 down")
    assert "no traffic passes eth1" in wait_until(host.problem)
    host.plug("enp2s0")
    assert not host.problem()


def test_a_loss_is_reported_although_the_history_cannot_be_written(host: Host) -> None:
    host.history.touch()
    host.plug("eth1")
    assert not host.problem()
    host.ip("link delete eth1")
    assert host.problem()


def test_guests_and_tunnels_lose_their_network_with_the_carrier(host: Host) -> None:
    host.plug("eth1")
    host.ip("link add eth2 up type veth peer peth2", "link set peth2 up")
    host.ip("link add up0 link br1 up type macvlan")
    tunnel_problem = UplinkMonitor(host.history, (), host.interfaces).tunnel_problem
    devices = ("eth2", "br1", "up0")
    wait_until(lambda: not any(map(tunnel_problem, devices)), "all devices are up")
    assert not host.lost_uplinks()
    host.ip("link set peth1 down", "link set peth2 down")
    wait_until(lambda: all(map(tunnel_problem, devices)), "all devices are down")
    assert host.lost_uplinks() == ["lan"]


def test_an_uplink_that_stp_is_opening_is_unavailable_but_not_lost(host: Host) -> None:
    host.plug("eth1")
    assert not host.problem()
    host.ip("link set br1 type bridge stp_state 1 forward_delay 3000", "link set peth1 down")
    state = host.interfaces / "eth1/brport/state"
    wait_until(lambda: state.read_text() == "0\n", "eth1 is disabled")
    assert host.lost_uplinks() == ["lan"]
    host.ip("link set peth1 up")
    wait_until(lambda: not host.lost_uplinks(), "eth1 has a carrier")
    assert host.problem().startswith("STP has not opened the uplink")
