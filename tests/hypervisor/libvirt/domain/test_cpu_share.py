"""A guest's CPU weight and limit, in the definition and in the kernel's cgroups."""

from __future__ import annotations

from xml.etree.ElementTree import Element

import libvirt
import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.cpu import CpuShare
from blixard.hypervisor.libvirt.domain.cpu_share import is_cgroup_v1, limit_on_vcpus_only
from blixard.hypervisor.libvirt.xml.cpu_share import add_cpu_share, changed_parameters
from tests.hypervisor.hosts import LIBVIRT_URI, LibvirtHost
from tests.hypervisor.io_limits import change


@pytest.mark.parametrize(("is_v1", "shares"), [(False, "400"), (True, "4096")])
def test_the_weight_uses_the_scale_of_the_host(is_v1: bool, shares: str) -> None:
    root, share = Element("domain"), CpuShare(weight=400, limit=1.5)
    add_cpu_share(root, CpuShare(), is_cgroup_v1=is_v1)
    assert len(root) == 0
    assert changed_parameters(root, CpuShare(), is_cgroup_v1=is_v1) == {}
    add_cpu_share(root, share, is_cgroup_v1=is_v1)
    assert [setting.text for setting in root[0]] == [shares, "100000", "150000"]
    assert changed_parameters(root, share, is_cgroup_v1=is_v1) == {}


@pytest.mark.libvirt
async def test_weight_and_limit_change_while_the_guest_runs(libvirt_host: LibvirtHost) -> None:
    domain = replace(libvirt_host.domain(), vcpus=2, cpu_share=CpuShare(weight=200, limit=0.5))
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    running = libvirt.open(LIBVIRT_URI).lookupByUUIDString(domain.uuid)
    normal = 1024 if is_cgroup_v1() else 100

    def enforced() -> tuple[float, int, int]:
        """libvirt reads these values from the cgroups."""
        values = running.schedulerParameters()
        quotas = (values[name] for name in ("global_quota", "vcpu_quota"))
        total, each = (quota if 0 < quota < 1 << 40 else 0 for quota in quotas)
        return values["cpu_shares"] / normal, total, each

    assert enforced() == (2, 50_000, 0)
    with limit_on_vcpus_only(running):
        assert enforced() == (2, 0, 25_000)
    assert enforced() == (2, 50_000, 0)
    domain = await change(
        libvirt_host, domain, domain.io_limits, cpu_share=CpuShare(weight=50, limit=0.25)
    )
    assert enforced() == (0.5, 25_000, 0)
    await change(libvirt_host, domain, domain.io_limits, cpu_share=CpuShare())
    assert enforced() == (1, 0, 0)
    await libvirt_host.backend.observe(domain.uuid)
    assert libvirt_host.backend.read_usage_counters()[domain.uuid].cpu_wait_seconds > 0
