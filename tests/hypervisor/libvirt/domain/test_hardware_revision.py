"""The devices that QEMU creates for each hardware revision."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.libvirt.xml.nics import interfaces
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.hardware import NicModel
from tests.hypervisor.hosts import LibvirtHost
from tests.hypervisor.io_limits import change, start_or_skip

pytestmark = pytest.mark.libvirt

A, B, C, D = (f"52:54:00:bb:09:0{number}" for number in range(4))
MULTIQUEUE_FLAG = 0x100  # IFF_MULTI_QUEUE in linux/if_tun.h


async def query(host: LibvirtHost, domain: Domain, command: str, **arguments: str) -> Any:
    request = json.dumps({"execute": command, "arguments": arguments})
    reply = await asyncio.to_thread(host.virsh, "qemu-monitor-command", domain.uuid, request)
    return json.loads(reply)["return"]


def multiqueue_macs(host: LibvirtHost, domain: Domain) -> set[str]:
    """Return the MACs of the NICs whose tap device has several queues."""
    nics = interfaces(from_xml(host.virsh("dumpxml", domain.uuid)))
    return {
        mac
        for mac, nic in nics.items()
        for tap in nic.iterfind("target")
        if int(Path(f"/sys/class/net/{tap.get('dev')}/tun_flags").read_text(), 16) & MULTIQUEUE_FLAG
    }


@pytest.mark.parametrize("revision", [0, 1])
async def test_revision_selects_sockets_queues_and_page_reporting(
    libvirt_host: LibvirtHost, revision: int
) -> None:
    host = libvirt_host
    nics = (Nic(mac=A, network="nat"), Nic(mac=B, network="nat", model=NicModel.E1000E), Nic(mac=D))
    domain = host.domain(hardware_revision=revision, vcpus=2, max_vcpus=3, nics=nics)
    await start_or_skip(host, domain)
    domain = await change(
        host, domain, IoLimits(), vcpus=3, nics=(*nics, Nic(mac=C, network="nat"))
    )

    cpus = await query(host, domain, "query-cpus-fast")
    assert [cpu["props"]["socket-id"] for cpu in cpus] == ([0, 0, 0] if revision else [0, 1, 2])
    assert multiqueue_macs(host, domain) == ({A, C} if revision else set())
    balloon = {"path": "/machine/peripheral/balloon0", "property": "free-page-reporting"}
    assert await query(host, domain, "qom-get", **balloon) is bool(revision)
