"""Which guests see their vCPUs as one socket."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator, GuestPlatform
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.model.platform import GuestCpu
from tests.hypervisor.values import example_domain


@pytest.mark.parametrize(
    ("machine", "cpu_model", "has_one_socket"),
    [("pc-q35-7.2", "", False), ("pc-q35-7.2", "host", True), ("pc-q35-10.0", "", True)],
)
def test_one_socket_needs_a_guest_that_can_migrate_with_it(
    machine: str, cpu_model: str, has_one_socket: bool
) -> None:
    cpu = GuestCpu(model="EPYC", accelerator=Accelerator.KVM.value)
    platform = GuestPlatform(number=1, machine=machine, cpu=cpu)
    old = example_domain(platform=platform, cpu_model=cpu_model)
    for domain, expected in ((old, False), (replace(old, hardware_revision=1), has_one_socket)):
        assert ("<topology" in domain_xml(domain, Accelerator.KVM, CacheMode.NONE)) is expected
