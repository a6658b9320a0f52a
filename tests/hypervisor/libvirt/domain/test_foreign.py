"""Which platforms of foreign domains can be adopted."""

from __future__ import annotations

from xml.etree.ElementTree import fromstring

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.domain.foreign import platform_problem

Q35 = "<type arch='x86_64' machine='q35'>hvm</type>"


@pytest.mark.parametrize(
    ("kind", "system", "devices", "expected"),
    [
        ("qemu", Q35, "", ""),
        ("kvm", Q35 + "<loader type='rom'>/x</loader>", "<disk/>", ""),
        ("kvm", Q35 + "<loader readonly='yes' type='pflash'>/x</loader>", "", ""),
        ("kvm", "<type arch='aarch64'>hvm</type>", "", "aarch64"),
        ("lxc", "<type arch='x86_64'>exe</type>", "", "lxc"),
        ("xen", "<type>linux</type>", "", "xen"),
        ("qemu", "", "", "not an x86-64"),
        ("qemu", Q35, "<hostdev mode='subsystem' type='pci'/>", "host device passthrough"),
    ],
)
def test_unsupported_platforms_are_reported(
    kind: str, system: str, devices: str, expected: str
) -> None:
    xml = f"<domain type='{kind}'><os>{system}</os><devices>{devices}</devices></domain>"
    problem = platform_problem(fromstring(xml))
    assert expected in problem and bool(expected) is bool(problem)
