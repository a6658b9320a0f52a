"""Reads the I/O limits that QEMU and the host's kernel enforce, without asking the backend."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import FakeHost, Host, LibvirtHost
from tests.hypervisor.migration_hosts import PrivateHost

MIB = 2**20
NO_TRAFFIC_CONTROL = "the host cannot enforce the network rate limit"
_MBIT_PER_UNIT = {"Kbit": 0.001, "Mbit": 1, "Gbit": 1000}


async def change(host: Host, domain: Domain, limits: IoLimits, **changes: object) -> Domain:
    """Define the next revision of a domain, and apply that revision to the guest."""
    domain = replace(domain, revision=domain.revision + 1, io_limits=limits, **changes)
    await host.backend.define(domain)
    await host.backend.update(domain)
    return domain


async def start_or_skip(host: Host, domain: Domain) -> None:
    """Start a guest on ``nat``. Skip the test if this machine lacks NAT or traffic control."""
    await host.backend.define(domain)
    try:
        await host.backend.start(domain.uuid)
    except BlixardError as error:
        if not error.message.startswith((NO_TRAFFIC_CONTROL, "network 'nat' is not available")):
            raise
        pytest.skip(error.message)


@contextmanager
def without_traffic_control(host: Host) -> Iterator[None]:
    """Make a fake host or a private libvirtd fail halfway through setting a network limit."""
    if isinstance(host, FakeHost):
        host.backend.faults.lacks_traffic_control = lambda uuid: True
        yield
        return
    assert isinstance(host, PrivateHost)
    tc = shutil.which("tc") or pytest.skip("tc is not installed")
    real_tc, wrapper = shutil.copy(tc, host.root), host.root / "tc-without-sfq"
    wrapper.write_text(f'#!/bin/sh\ncase "$*" in *sfq*) exit 2;; esac\nexec {real_tc} "$@"\n')
    wrapper.chmod(0o755)
    host.namespaces.inside("mount", "--bind", str(wrapper), tc)
    try:
        yield
    finally:
        host.namespaces.inside("umount", tc)


async def disk_limits(host: Host, domain: Domain) -> list[tuple[int, int]]:
    """Return MiB/s and IOPS for each writable disk, and assert that the disks share a budget."""
    if isinstance(host, FakeHost):
        booted = host._booted(domain)
        limits = booted.io_limits
        return [(limits.disk_mib_per_second, limits.disk_iops)] * (1 + len(booted.disks))
    assert isinstance(host, LibvirtHost)
    reply = await asyncio.to_thread(host.virsh, "qemu-monitor-command", domain.uuid, "query-block")
    inserted = (device.get("inserted") for device in json.loads(reply)["return"])
    disks = [disk for disk in inserted if disk and not disk["ro"]]
    assert len({disk.get("group") for disk in disks}) == 1
    return [(disk["bps"] // MIB, disk["iops"]) for disk in disks]


async def disk_groups(host: Host, domain: Domain) -> list[tuple[int, int, int]]:
    """Return MiB/s, IOPS and the number of disks of each budget, and of the unlimited disks."""
    if isinstance(host, FakeHost):
        booted = host._booted(domain)
        limits, own = booted.io_limits, dict(booted.io_limits.volumes)
        shared = ("", limits.disk_mib_per_second, limits.disk_iops)
        found = [
            shared,
            *((d.name, *own[d.name]) if d.name in own else shared for d in booted.disks),
        ]
    else:
        assert isinstance(host, LibvirtHost)
        query = ("qemu-monitor-command", domain.uuid, "query-block")
        devices = json.loads(await asyncio.to_thread(host.virsh, *query))["return"]
        disks = [disk for device in devices if (disk := device.get("inserted")) and not disk["ro"]]
        found = [(disk.get("group", ""), disk["bps"] // MIB, disk["iops"]) for disk in disks]
    return sorted((rate, iops, count) for (_, rate, iops), count in Counter(found).items())


async def network_limits(host: Host, domain: Domain) -> list[int]:
    """Return the Mbit/s at which the host sends to each NIC; 0 for no limit."""
    if isinstance(host, FakeHost):
        booted = host._booted(domain)
        return [booted.io_limits.network_mbit_per_second] * len(booted.nics)
    assert isinstance(host, LibvirtHost)
    root = ElementTree.fromstring(await asyncio.to_thread(host.virsh, "dumpxml", domain.uuid))
    taps = [target.attrib["dev"] for target in root.iterfind("devices/interface/target")]
    return [await asyncio.to_thread(_shaped_mbit, host, tap) for tap in taps]


def _shaped_mbit(host: LibvirtHost, tap: str) -> int:
    command = ["tc", "class", "show", "dev", tap]
    if isinstance(host, PrivateHost):
        command = host.namespaces.entering(*command)
    classes = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    found = re.search(r"htb .* rate (\d+)(\wbit)", classes)
    return 0 if found is None else round(int(found[1]) * _MBIT_PER_UNIT[found[2]])
