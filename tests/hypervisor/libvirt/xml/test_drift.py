from __future__ import annotations

from xml.etree.ElementTree import fromstring

import pytest

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml, mark_xml, read_definition
from blixard.hypervisor.libvirt.xml.drift import drifted_parts, hardware_summary
from tests.hypervisor.values import example_domain

GENERATED = domain_xml(example_domain(), Accelerator.TCG, CacheMode.NONE)
# A definition as libvirt formats it, with other units and a currentMemory element.
LIBVIRT_FORM = """
<domain>
  <memory unit='{unit}'>{memory}</memory><currentMemory unit='KiB'>1048576</currentMemory>
  <vcpu placement='static'>2</vcpu>
  <devices>
    <disk><target dev='sda' bus='sata'/></disk>
    <disk><target dev='vdb' bus='virtio'/></disk><disk><target dev='vda' bus='virtio'/></disk>
    <interface><mac address='52:54:00:12:34:56'/></interface>
  </devices>
</domain>
"""


@pytest.mark.parametrize(
    ("unit", "memory"),
    [("KiB", 1048576), ("MiB", 1024), ("GiB", 1), ("b", 1 << 30), ("bytes", 1 << 30)],
)
def test_equivalent_xml_has_the_same_hardware_summary(unit: str, memory: int):
    assert hardware_summary(
        fromstring(LIBVIRT_FORM.format(unit=unit, memory=memory))
    ) == hardware_summary(fromstring(GENERATED))


@pytest.mark.parametrize(
    ("old", "new", "part"),
    [
        ('unit="MiB">1024<', 'unit="MiB">1025<', "memory"),
        ('static">2<', 'static">3<', "vcpus"),
        ('static">2<', 'static" current="1">2<', "vcpus"),
        ('dev="vdb"', 'dev="vdc"', "disks"),
        ('address="52:54:00:12:34:56"', 'address="52:54:00:12:34:57"', "cards"),
    ],
)
def test_drifted_part_is_named(old: str, new: str, part: str):
    assert GENERATED.count(old) == 1
    assert read_definition(GENERATED.replace(old, new)).changed == (part,)


def test_unchanged_definition_has_no_drift():
    assert read_definition(GENERATED).changed == ()


def test_metadata_of_an_older_version_reports_no_drift():
    assert (
        drifted_parts({"revision": "3"}, fromstring(LIBVIRT_FORM.format(unit="MiB", memory=7)))
        == ()
    )


@pytest.mark.parametrize("text", ["<domain/>", "<domain><memory>x</memory><vcpu/></domain>"])
def test_incomplete_definition_drifts_in_all_parts(text: str):
    assert drifted_parts(hardware_summary(fromstring(GENERATED)), fromstring(text)) == (
        "memory",
        "vcpus",
        "disks",
        "cards",
    )


def test_an_update_keeps_the_revision_of_the_boot():
    live = GENERATED.replace('revision="3"', 'revision="5" boot="4"')
    assert (read_definition(live).revision, read_definition(live).boot_revision) == (5, 4)
    assert read_definition(GENERATED).boot_revision == 3
    assert 'boot="4"' in mark_xml(example_domain(), "", boot_revision=4)
