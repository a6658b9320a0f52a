"""Domain XML: golden files, libvirt's schema, and escaping of hostile names."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest
from hypothesis import given, settings

from blixard.hypervisor.contract.backend import Accelerator, Cdrom, Disk, Domain, Nic
from blixard.hypervisor.libvirt.xml.domain import (
    CacheMode,
    Definition,
    domain_xml,
    mark_xml,
    read_definition,
)
from blixard.hypervisor.libvirt.xml.nics import resolve_nic
from blixard.hypervisor.networks.table import BUILT_IN_ONLY
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware, Graphics
from tests.hypervisor.values import PLATFORM, domains, example_domain

GOLDEN = Path(__file__).parent.parent / "golden"
SCHEMA = Path("/usr/share/libvirt/schemas/domain.rng")

CASES = {
    "tcg": (example_domain(), Accelerator.TCG, CacheMode.NONE),
    "uefi-vnc-limits": (
        example_domain(
            firmware=Firmware.UEFI, graphics=Graphics.VNC, max_vcpus=4, max_memory_mib=2048
        ),
        Accelerator.KVM,
        CacheMode.NONE,
    ),
    "kvm-without-seed": (
        example_domain(
            seed=None, nics=(Nic(mac="52:54:00:00:00:01"), Nic(mac="52:54:00:00:00:02"))
        ),
        Accelerator.KVM,
        CacheMode.WRITEBACK,
    ),
    "platform": (example_domain(platform=PLATFORM), Accelerator.KVM, CacheMode.NONE),
    "disks": (
        example_domain(
            disks=(
                Disk(name="data", path="/var/lib/blixard/volumes/1.qcow2"),
                Disk(name="a" * 63, path="/var/lib/blixard/volumes/2.qcow2", read_only=True),
            ),
            cdrom=Cdrom(path="/var/lib/blixard/images/netinst.iso"),
        ),
        Accelerator.KVM,
        CacheMode.NONE,
    ),
}


@pytest.fixture(scope="module")
def schema():
    if not SCHEMA.exists():
        pytest.skip(f"{SCHEMA} is not installed")
    etree = pytest.importorskip("lxml.etree")
    return etree.RelaxNG(etree.parse(SCHEMA))


def is_valid(schema, xml: str) -> bool:
    from lxml import etree

    return schema.validate(etree.fromstring(xml))


@pytest.mark.parametrize("case", CASES)
def test_xml_matches_the_golden_file(case: str):
    """After an intended change, write the new XML to the golden file and review the diff."""
    assert domain_xml(*CASES[case]) == (GOLDEN / f"{case}.xml").read_text()


@pytest.mark.parametrize("case", CASES)
def test_golden_files_fit_libvirts_schema(schema, case: str):
    assert is_valid(schema, (GOLDEN / f"{case}.xml").read_text()), schema.error_log


def test_the_schema_check_can_fail(schema):
    assert not is_valid(schema, domain_xml(*CASES["tcg"]).replace("virtio", "nonsense", 1))


@settings(max_examples=100, deadline=None)
@given(domain=domains())
def test_any_accepted_domain_fits_the_schema(schema, domain: Domain):
    assert is_valid(schema, domain_xml(domain, Accelerator.TCG, CacheMode.NONE)), schema.error_log


@given(domain=domains())
def test_definition_round_trips(domain: Domain):
    xml = domain_xml(domain, Accelerator.KVM, CacheMode.NONE, "node-7")
    definition = read_definition(xml)
    assert definition is not None
    assert definition == Definition(
        layout=definition.layout,  # Only libvirt completes the layout.
        uuid=domain.uuid,
        name=domain.name,
        revision=domain.revision,
        accelerator=Accelerator.KVM,
        nics=tuple(resolve_nic(nic, BUILT_IN_ONLY) for nic in domain.nics),
        addresses={nic.mac: nic.address for nic in domain.nics if nic.address},
        disk_path=domain.overlay.path,
        directory=domain.directory,
        boot_revision=domain.revision,
        vcpus=domain.vcpus,
        max_vcpus=domain.max_vcpus or domain.vcpus,
        memory_kib=domain.memory_mib * 1024,
        max_memory_kib=(domain.max_memory_mib or domain.memory_mib) * 1024,
        has_display=domain.graphics is Graphics.VNC,
        machine=domain.platform.machine if domain.platform else "q35",
        platform=domain.platform.number if domain.platform else 0,
    )


@given(domain=domains())
def test_paths_arrive_unchanged_and_add_no_elements(domain: Domain):
    root = ElementTree.fromstring(domain_xml(domain, Accelerator.TCG, CacheMode.NONE))
    disk = root.find("devices/disk")
    assert disk.find("source").get("file") == domain.overlay.path
    assert disk.find("backingStore/source").get("file") == domain.overlay.base_path
    assert disk.find("backingStore/format").get("type") == domain.overlay.base_format
    assert root.find("devices/serial/log").get("file") == domain.console_log
    assert len(root.findall("devices/disk")) == 2 + (domain.seed is not None)
    assert len(root.findall("devices/interface")) == len(domain.nics)


def test_cpu_model_for_another_accelerator_is_ignored():
    """KVM may have become available or unavailable at a host reboot."""
    xml = domain_xml(example_domain(platform=PLATFORM), Accelerator.TCG, CacheMode.NONE)
    root = ElementTree.fromstring(xml)
    assert root.find("cpu").get("mode") == "maximum"
    assert root.find("os/type").get("machine") == PLATFORM.machine


def test_metadata_records_the_platform_at_boot():
    metadata = ElementTree.fromstring(
        mark_xml(example_domain(platform=PLATFORM), "n", boot_revision=1, platform=1)
    )
    assert metadata.get("platform") == "1"


def test_vnc_has_no_listening_socket():
    root = ElementTree.fromstring(domain_xml(*CASES["uefi-vnc-limits"]))
    (graphics,) = root.findall("devices/graphics")
    assert graphics.attrib == {"type": "vnc"}
    assert [listen.attrib for listen in graphics] == [{"type": "none"}]


@pytest.mark.parametrize("case", CASES)
def test_the_base_is_never_relabelled_and_ends_the_chain(case: str):
    backing = ElementTree.fromstring(domain_xml(*CASES[case])).find("devices/disk/backingStore")
    label = backing.find("source/seclabel")
    assert (label.get("model"), label.get("relabel")) == ("dac", "no")
    assert len(backing.find("backingStore")) == 0


def test_the_seed_is_read_only_and_raw():
    root = ElementTree.fromstring(domain_xml(*CASES["tcg"]))
    seed = root.findall("devices/disk")[1]
    assert seed.find("readonly") is not None
    assert seed.find("driver").get("type") == "raw"


def test_invalid_owner_is_refused():
    with pytest.raises(BlixardError) as caught:
        domain_xml(example_domain(), Accelerator.TCG, CacheMode.NONE, 'x"y')
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "owner")


def test_definition_without_blixard_metadata_is_foreign():
    assert read_definition("<domain><name>x</name><metadata/></domain>") is None
    assert read_definition("<domain><name>x</name></domain>") is None


def test_metadata_of_another_namespace_is_foreign():
    xml = domain_xml(*CASES["tcg"]).replace("xmlns/domain/1", "xmlns/domain/2")
    assert read_definition(xml) is None


def test_malformed_xml_is_an_error():
    with pytest.raises(BlixardError, match="malformed") as caught:
        read_definition("<domain>")
    assert caught.value.code is Code.INTERNAL


@pytest.mark.parametrize("edited", ["", "x", "-1", "9" * 5000])
def test_invalid_revision_reads_as_zero(edited: str):
    xml = domain_xml(*CASES["tcg"]).replace('revision="3"', f'revision="{edited}"')
    assert read_definition(xml).revision == 0


def test_invalid_domain_is_refused():
    with pytest.raises(BlixardError) as caught:
        domain_xml(example_domain(name="a\x00b"), Accelerator.TCG, CacheMode.NONE)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "name")
