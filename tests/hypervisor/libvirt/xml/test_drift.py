from __future__ import annotations

from xml.etree.ElementTree import fromstring

import pytest

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml, mark_xml, read_definition
from blixard.hypervisor.libvirt.xml.drift import drifted_parts, hardware_summary
from tests.hypervisor.values import example_domain

OURS = domain_xml(example_domain(), Accelerator.TCG, CacheMode.NONE)
# libvirt's own form of a definition: other units, and the current memory beside the largest.
THEIRS = """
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
def test_the_same_guest_in_other_words(unit: str, memory: int):
    assert hardware_summary(
        fromstring(THEIRS.format(unit=unit, memory=memory))
    ) == hardware_summary(fromstring(OURS))


@pytest.mark.parametrize(
    ("old", "new", "word"),
    [
        ('unit="MiB">1024<', 'unit="MiB">1025<', "memory"),
        ('static">2<', 'static">3<', "vcpus"),
        ('static">2<', 'static" current="1">2<', "vcpus"),
        ('dev="vdb"', 'dev="vdc"', "disks"),
        ('address="52:54:00:12:34:56"', 'address="52:54:00:12:34:57"', "cards"),
    ],
)
def test_what_somebody_changed_is_named(old: str, new: str, word: str):
    assert OURS.count(old) == 1
    assert read_definition(OURS.replace(old, new)).changed == (word,)


def test_what_nobody_changed_is_not():
    assert read_definition(OURS).changed == ()


def test_a_mark_of_an_older_version_says_nothing():
    assert drifted_parts({"revision": "3"}, fromstring(THEIRS.format(unit="MiB", memory=7))) == ()


@pytest.mark.parametrize("text", ["<domain/>", "<domain><memory>x</memory><vcpu/></domain>"])
def test_a_definition_of_anything(text: str):
    assert drifted_parts(hardware_summary(fromstring(OURS)), fromstring(text)) == (
        "memory",
        "vcpus",
        "disks",
        "cards",
    )


def test_an_update_keeps_the_revision_of_the_boot():
    live = OURS.replace('revision="3"', 'revision="5" boot="4"')
    assert (read_definition(live).revision, read_definition(live).boot_revision) == (5, 4)
    assert read_definition(OURS).boot_revision == 3
    assert 'boot="4"' in mark_xml(example_domain(), "", boot_revision=4)
