"""VLANs, security groups and rate limits with Debian's kernel, and the daemon in its sandbox."""

from __future__ import annotations

import pytest

from blixard.client import Client
from blixard.model.network import NetworkSpec
from blixard.model.security_group import SecurityGroupSpec, SecurityRule
from blixard.model.vm import NicSpec, VmSpec
from tests.support.clusters.real_host import TIMEOUT_SECONDS, RealHost, denials, in_guest
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

SECONDS = 900
SWITCH = """set -e
ip link add br0 up type bridge
ip netns add switch
ip link add uplink master br0 up type veth peer name port netns switch
ip -n switch -batch - <<END
link set port up
link add link port name vlan20 up type vlan id 20
link add link port name vlan21 up type vlan id 21
address add 10.30.0.20/32 dev vlan20
address add 10.30.0.21/32 dev vlan21
route add 10.30.0.0/24 dev vlan20
END
echo 1 | ip netns exec switch tee /proc/sys/net/ipv4/conf/all/arp_ignore
"""
SENT_BYTES = 2_000_000
SINK = f"""import os, pathlib, socket, time
server = socket.create_server(("", 9000))
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.getenv("NOTIFY_SOCKET"))
connection, start = server.accept()[0], time.monotonic()
connection.recv({SENT_BYTES}, socket.MSG_WAITALL)
pathlib.Path("/run/sink.seconds").write_text(str(time.monotonic() - start))
"""


def test_a_vm_runs_on_a_vlan_and_in_a_security_group(
    host: RealHost, client: Client, vm: str
) -> None:
    def guest_succeeds(command: str) -> bool:
        return in_guest(client, vm, f"({command}) >/dev/null 2>&1 && echo yes; true") == "yes"

    def switch_reaches_guest() -> bool:
        ping = "ip netns exec switch ping -c 1 -W 2 10.30.0.5"
        return host.run(f"{ping} >/dev/null && echo yes; true") == "yes"

    def update(**fields: tuple[object, ...]) -> None:
        client.update_vm(VmSpec(name=vm, **fields), update_mask=tuple(fields))

    nics = client.vm(vm).spec.nics
    host.run(SWITCH)
    client.set_network(NetworkSpec(name="dmz", bridge="br0", vlan=20))
    client.set_security_group(SecurityGroupSpec(name="closed"))
    try:
        update(nics=(*nics, NicSpec(network="dmz")))
        wait_until(lambda: guest_succeeds("ip link set eth1 up"), "the guest has eth1", SECONDS)
        in_guest(client, vm, "ip address add 10.30.0.5/24 dev eth1")
        wait_until(switch_reaches_guest, "VLAN 20 reaches the guest", SECONDS)
        assert not guest_succeeds("ping -c 1 -W 3 10.30.0.21")

        update(security_groups=("closed",))
        wait_until(lambda: not switch_reaches_guest(), "the group applies", SECONDS)
        assert guest_succeeds("ping -c 1 -W 10 10.30.0.20")
        assert guest_succeeds("udhcpc -i eth0 -n -q -f -s /bin/true")
        assert "blixard_groups_guard" in host.run("nft flush ruleset && nft list tables")
        assert not switch_reaches_guest()
        wait_until(lambda: guest_succeeds("ping -c 1 10.30.0.20"), "the table is back", SECONDS)
        assert not switch_reaches_guest()

        ping = SecurityRule(protocol="icmp", address="10.30.0.20")
        client.set_security_group(SecurityGroupSpec(name="closed", ingress=(ping,)))
        wait_until(switch_reaches_guest, "the new rule applies", SECONDS)
        assert denials(host) == []
    finally:
        update(nics=nics, security_groups=())
        client.delete_security_group("closed")
        client.delete_network("dmz")
        host.run("ip netns delete switch; ip link delete br0")


def test_the_network_limit_slows_the_traffic_from_a_guest(
    host: RealHost, client: Client, vm: str
) -> None:
    """The lab's kernel may lack act_police, which enforces the limit in this direction."""
    gateway = in_guest(client, vm, "ip route | awk '$1 == \"default\" { print $3 }'")

    def mbit_per_second() -> float:
        host.run(f"systemd-run --unit sink --collect -p Type=notify python3 -c '{SINK}'")
        in_guest(client, vm, f"head -c {SENT_BYTES} /dev/zero | nc {gateway} 9000")
        # nc can exit while the guest's kernel still sends, so the sink may not have a result yet.
        wait_until(
            lambda: host.run("systemctl show --value --property LoadState sink") == "not-found",
            "the sink has exited",
            SECONDS,
        )
        return SENT_BYTES * 8 / 1e6 / float(host.run("cat /run/sink.seconds"))

    def set_limit(mbit: int) -> None:
        spec = VmSpec(name=vm, network_limit_mbit_per_second=mbit)
        client.update_vm(spec, update_mask=("network_limit_mbit_per_second",))
        filters = f"tc filter show dev $(virsh domiflist {vm} | grep -o 'vnet[0-9]*') ingress"
        wait_until(
            lambda: ("police" in host.run(filters)) == bool(mbit), "the limit applies", SECONDS
        )

    set_limit(1)
    try:
        limited = mbit_per_second()
    finally:
        set_limit(0)
    unlimited = mbit_per_second()
    print(f"{limited:.2f} Mbit/s with a limit of 1 Mbit/s, and {unlimited:.0f} without")
    assert 0.5 < limited < 1.3 < unlimited / 2
