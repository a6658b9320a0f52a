"""The usage counters of real guests, also with a hung QEMU and without CAP_SYS_PTRACE."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.contract.usage import UsageCounters
from tests.hypervisor.hosts import TIMEOUT_SECONDS, LibvirtHost, writing_boot_sector
from tests.hypervisor.libvirt.connection.test_hung_guest import hanging
from tests.support.programs.daemon import ROOT

pytestmark = pytest.mark.libvirt

READ_AS_THE_DAEMON = """
import ctypes, json, pathlib, sys
from blixard.hypervisor.libvirt.guest.usage import _read_disk_bytes
try:
    pathlib.Path(f"/proc/{sys.argv[1]}/io").read_text()
except PermissionError:
    _, written = _read_disk_bytes(int(sys.argv[1]))
    status = pathlib.Path("/proc/self/status").read_text().splitlines()
    ids = [line.split()[1:] for line in status if line.startswith(("Uid", "Gid"))]
    print(json.dumps([written > 0, ids, ctypes.CDLL(None).prctl(3, 0, 0, 0, 0)]))
"""


async def read(host: LibvirtHost, domain: Domain) -> UsageCounters:
    return (await asyncio.to_thread(host.backend.read_usage_counters))[domain.uuid]


@pytest.fixture
async def writer(libvirt_host: LibvirtHost) -> Domain:
    """A guest on the NAT network that has written to its disk."""
    base = libvirt_host.root / "writer.img"
    base.write_bytes(writing_boot_sector())
    base.chmod(0o444)
    domain = libvirt_host.domain(nics=(Nic(mac="52:54:00:bb:00:01", network="nat"),))
    domain = replace(domain, overlay=replace(domain.overlay, base_path=str(base)))
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    await libvirt_host.reopen()  # a restarted daemon finds the running guest
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while (await read(libvirt_host, domain)).disk_written_bytes < 1 << 20:
            await asyncio.sleep(0.05)
    return domain


async def test_counters_of_a_hung_guest_are_read_with_the_units_capabilities(
    libvirt_host: LibvirtHost, writer: Domain
) -> None:
    observation = await libvirt_host.backend.observe(writer.uuid)
    assert observation is not None
    before = await read(libvirt_host, writer)
    with hanging(writer.uuid):
        # The guest stays hung until this block ends, so a read that waited would never return.
        async with asyncio.timeout(TIMEOUT_SECONDS):
            hung = await read(libvirt_host, writer)
        assert hung.read_at > before.read_at
        assert hung.disk_written_bytes >= before.disk_written_bytes
        if os.geteuid() == 0:
            command = ["setpriv", "--bounding-set=-sys_ptrace", "--inh-caps=-all", sys.executable]
            command += ["-c", READ_AS_THE_DAEMON, str(observation.pid)]
            output = subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout
            assert json.loads(output) == [True, [["0"] * 4] * 2, 1]


@pytest.mark.skipif(os.geteuid() != 0, reason="sending raw frames needs root")
async def test_frames_for_the_guest_count_as_received(
    libvirt_host: LibvirtHost, writer: Domain
) -> None:
    xml = ElementTree.fromstring(libvirt_host.virsh("dumpxml", writer.uuid))
    (target,) = xml.iterfind("devices/interface/target")
    before = await read(libvirt_host, writer)
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
        raw.bind((target.attrib["dev"], 0))
        raw.send(bytes.fromhex("525400bb0001 525400bb0002 88b5").ljust(1400, b"\0"))
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while (after := await read(libvirt_host, writer)).network_received_bytes == 0:
            await asyncio.sleep(0.05)
    assert after.network_transmitted_bytes == before.network_transmitted_bytes == 0
