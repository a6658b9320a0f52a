"""TCP throughput between two hosts over a VXLAN network, against a hand-made VXLAN.

Hosts and guests are network namespaces. An emulated guest would be the bottleneck, and would hide
the cost of Blixard's filters. Both variants have the same MTU, and their runs alternate.
"""

from __future__ import annotations

import socket
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address

from bench.report import CannotMeasure, Progress, Report, Target
from blixard.hypervisor.networks import firewall, links, tools
from blixard.model.network import VXLAN_PORT, NetworkRecord, NetworkSpec
from tests.support.network.nat import Host, NatNetwork, missing_prerequisite, nat_network

MTU = 1450
NETWORK = NetworkRecord(spec=NetworkSpec(name="bench", subnet="10.20.0.0/24", mtu=MTU), number=1)
BRIDGE = links.bridge_name(NETWORK.number)
SECONDS = 0.5
_BLOCK_BYTES = 1 << 20


def run(*, quick: bool, progress: Progress) -> Report:
    """Measure both variants, and compare each run with its neighbour."""
    if reason := missing_prerequisite():
        raise CannotMeasure(reason)
    runs = 3 if quick else 41
    with nat_network() as net:
        pairs = {"blixard": _guests(net, _blixard), "hand_made": _guests(net, _hand_made)}
        gbit: dict[str, list[float]] = {name: [] for name in pairs}
        for number in range(runs):
            for name in sorted(pairs, reverse=bool(number % 2)):
                gbit[name].append(_gbit_per_second(*pairs[name]))
                progress(f"{name}: {gbit[name][-1]:.2f} Gbit/s")
    ratio = statistics.median(ours / other for ours, other in zip(*gbit.values(), strict=True))
    return Report(
        name="overlay",
        runs=runs,
        results={f"{name}_gbit_per_s": statistics.median(rates) for name, rates in gbit.items()},
        targets=(
            Target(
                what="throughput, relative to a hand-made VXLAN", value=ratio, op=">=", target=0.95
            ),
        ),
        versions={"iproute2": tools.run("ip", "-V").strip()},
    )


def _guests(net: NatNetwork, connect: Callable[[Host, Host], None]) -> tuple[Host, Host]:
    """Return two guests on two new hosts, which `connect` joins."""
    hosts = net.add_host(), net.add_host()
    guests = []
    for number, (host, peer) in enumerate((hosts, hosts[::-1])):
        with host.entered():
            tools.run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
            connect(host, peer)
        guests.append(net.add_guest(host, BRIDGE, f"10.20.0.1{number}"))
        with guests[-1].entered():
            tools.run("ip", "link", "set", "eth0", "mtu", str(MTU))
    return guests[0], guests[1]


def _blixard(host: Host, peer: Host) -> None:
    peers = [ip_address(peer.address)]
    firewall.ensure_table([NETWORK], peers, "blixard-nat")
    links.isolate_host(NETWORK)
    links.connect_vxlan(NETWORK, ip_address(host.address), peers)


def _hand_made(host: Host, peer: Host) -> None:
    tunnel = f"vxlan id 42 local {host.address} remote {peer.address} dstport {VXLAN_PORT}"
    tools.run_batch("ip", [f"link add vxlan0 mtu {MTU} master {BRIDGE} up type {tunnel}"])


def _gbit_per_second(source: Host, target: Host) -> float:
    with target.entered():
        server = socket.create_server((target.address, 0))
    with source.entered():
        client = socket.create_connection(server.getsockname())
    with server, client, server.accept()[0] as receiver, ThreadPoolExecutor(1) as pool:
        block, start = bytes(_BLOCK_BYTES), time.monotonic()
        received = pool.submit(_receive, receiver)
        while time.monotonic() - start < SECONDS:
            client.sendall(block)
        client.shutdown(socket.SHUT_WR)
        return received.result() * 8 / (time.monotonic() - start) / 1e9


def _receive(receiver: socket.socket) -> int:
    buffer, total = bytearray(_BLOCK_BYTES), 0
    while count := receiver.recv_into(buffer):
        total += count
    return total
