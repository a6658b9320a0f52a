"""UEFI firmware selection by libvirt."""

from __future__ import annotations

import re
from functools import partial

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.hypervisor.networks.table import BUILT_IN_ONLY
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware
from tests.hypervisor.hosts import LIBVIRT_URI, LibvirtHost, virsh

pytestmark = pytest.mark.libvirt


async def test_missing_firmware_error_names_the_package_to_install(
    libvirt_host: LibvirtHost,
) -> None:
    """No host has Secure Boot firmware for the old "pc" machine type."""
    domain = libvirt_host.domain(seed=False, firmware=Firmware.UEFI)
    xml = domain_xml(domain, Accelerator.TCG, CacheMode.NONE, libvirt_host.owner)
    xml = re.sub(r"<controller type=\"pci\"[^>]*>", "", xml)  # "pc" has no PCI Express
    xml = xml.replace('bus="sata"', 'bus="ide"')
    impossible = xml.replace('machine="q35"', 'machine="pc"').replace(
        'enabled="no" name="secure-boot"', 'enabled="yes" name="secure-boot"'
    )
    assert impossible != xml
    connection = Connection(LIBVIRT_URI, on_change=lambda _: None, on_connect=lambda: None)
    await connection.open()
    try:
        start = partial(
            domains.start, uuid=domain.uuid, owner=libvirt_host.owner, networks=BUILT_IN_ONLY
        )
        define = partial(
            domains.define, domain=domain, xml=impossible, owner=libvirt_host.owner, network="none"
        )
        with pytest.raises(BlixardError, match="install the package ovmf") as caught:
            await connection.call("define", define)
            await connection.call("start", start)
    finally:
        await connection.close()
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "firmware")


async def test_uefi_variables_are_stored_in_the_domain_directory(libvirt_host: LibvirtHost) -> None:
    domain = libvirt_host.domain(seed=False, firmware=Firmware.UEFI)
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    assert f"{domain.directory}/nvram.fd</nvram>" in virsh("dumpxml", domain.uuid)
    assert (libvirt_host.root / domain.uuid / "nvram.fd").stat().st_mode & 0o077 == 0
