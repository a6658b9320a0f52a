"""A Linux guest cannot exceed its I/O limits.

The tests compare the measured rates with the limits, and print the rates.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator
from ipaddress import ip_network

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, Domain, Nic
from blixard.hypervisor.contract.io_limits import IoLimits
from tests.hypervisor.agent_guests import AgentGuest, RealGuest, wait_for_observation
from tests.hypervisor.hosts import LibvirtHost, remove_guest_directory
from tests.hypervisor.io_limits import MIB, change, start_or_skip

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

TOLERANCE = 1.15
"""QEMU and tc allow a short burst above the limit."""


@pytest.fixture
async def domain(libvirt_host: LibvirtHost) -> AsyncIterator[Domain]:
    """An undefined domain for the demo guest, which has a guest agent."""
    demo = await asyncio.to_thread(RealGuest)
    domain = libvirt_host.domain(memory_mib=160, seed=False)
    yield replace(domain, overlay=replace(demo.domain.overlay, path=domain.overlay.path))
    await libvirt_host.backend.undefine(domain.uuid, domain.directory)
    remove_guest_directory(demo.root)


async def boot(host: LibvirtHost, domain: Domain) -> AgentGuest:
    await start_or_skip(host, domain)
    guest = AgentGuest(host.backend, domain.uuid, domain.name, real=True)
    await wait_for_observation(guest, lambda seen: seen is not None and seen.agent_connected)
    return guest


async def shell(guest: AgentGuest, script: str) -> str:
    result = await guest.run("/bin/sh", "-ec", script)
    assert result.code == 0, result.stderr
    return result.stdout.decode()


async def rate(guest: AgentGuest, label: str, amount: float, script: str) -> float:
    """Return `amount` per second of the script's run time, by the guest's clock."""
    output = await shell(guest, f"cat /proc/uptime; {script}; cat /proc/uptime")
    began, ended = map(float, re.findall(r"^([\d.]+) [\d.]+$", output, re.MULTILINE))
    per_second = amount / max(ended - began, 0.01)
    print(f"{label}: {per_second:.1f}")
    return per_second


async def test_root_disk_and_hot_plugged_volume_share_the_limits(
    libvirt_host: LibvirtHost, domain: Domain
):
    host = libvirt_host
    guest = await boot(host, domain)
    data = Disk(name="data", path=str(host.root / "volumes" / "data.qcow2"))
    await host.backend.create_volume(data.path, 64 * MIB)
    domain = await change(host, domain, IoLimits(disk_mib_per_second=4), disks=(data,))
    await shell(guest, "until [ -b /dev/vdb ]; do sleep 0.1; done")

    def read_and_write(block: str, count: int) -> str:
        return (
            f"dd if=/dev/vda of=/dev/null bs={block} count={count} iflag=direct & "
            f"dd if=/dev/zero of=/dev/vdb bs={block} count={count} oflag=direct; wait $!"
        )

    large, small = read_and_write("256k", 48), read_and_write("4k", 150)
    limited_mib = await rate(guest, "MiB/s at a limit of 4", 24, large)
    assert limited_mib <= 4 * TOLERANCE
    domain = await change(host, domain, IoLimits(disk_iops=50))
    limited_iops = await rate(guest, "IOPS at a limit of 50", 300, small)
    assert limited_iops <= 50 * TOLERANCE
    await change(host, domain, IoLimits())
    assert await rate(guest, "MiB/s without a limit", 24, large) > limited_mib
    assert await rate(guest, "IOPS without a limit", 300, small) > limited_iops


@pytest.mark.parametrize("vcpus", [1, 2], ids=["one queue", "two queues"])
@pytest.mark.parametrize("direction", ["inbound", "outbound"])
async def test_network_rate_stays_below_the_limit(
    libvirt_host: LibvirtHost, domain: Domain, direction: str, vcpus: int
):
    host, size_bytes = libvirt_host, 3_000_000
    nic = Nic(mac="52:54:00:bb:07:03", network="nat")
    limits = IoLimits(network_mbit_per_second=2)
    domain = replace(domain, vcpus=vcpus, nics=(nic,), io_limits=limits)
    guest = await boot(host, domain)
    await shell(guest, "until ip address show dev eth0 | grep -q 'inet '; do sleep 0.1; done")
    assert (await shell(guest, "ls /sys/class/net/eth0/queues")).count("tx-") == vcpus
    gateway = str(ip_network(host.networks.nat_subnet)[1])
    received = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal received
        if direction == "inbound":
            writer.write(bytes(size_bytes))
            await writer.drain()
        else:
            received = len(await reader.readexactly(size_bytes))
        writer.close()

    async with await asyncio.start_server(serve, gateway, 0) as server:
        connect = f"nc {gateway} {server.sockets[0].getsockname()[1]}"
        began = time.monotonic()
        if direction == "inbound":
            received = int(await shell(guest, f"{connect} </dev/null | wc -c"))
        else:
            await shell(guest, f"head -c {size_bytes} /dev/zero | {connect}")
        mbit = size_bytes * 8 / 1e6 / (time.monotonic() - began)
    print(f"{direction} Mbit/s at a limit of 2: {mbit:.2f}")
    assert received == size_bytes
    assert mbit <= 2 * TOLERANCE
