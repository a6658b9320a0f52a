"""The doctor's checks of the IOMMU and of virtual functions."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from blixard.cli.doctor.checks import run_checks
from blixard.cli.doctor.devices import gather
from blixard.cli.doctor.facts import Level
from tests.cli.doctor.test_checks import GOOD
from tests.hypervisor.sysfs_tree import SysfsTree

COUNTS = "etc/blixard/virtual-functions"


def warnings(root: Path) -> str:
    findings = run_checks(replace(GOOD, devices=gather(root)))
    return "\n".join(finding.message for finding in findings if finding.level is not Level.OK)


def prepare_host(root: Path, function_group: str = "2") -> None:
    tree = SysfsTree(root)
    card = tree.pci("0000:01:00.0", group="1")
    tree.interface(card, "eno1", is_up=True)
    tree.virtual_function(card, "0000:01:10.0", function_group)
    tree.write("proc", interrupts="  9:  0  IR-IO-APIC  9-fasteoi  acpi")
    tree.write("etc/blixard", **{"virtual-functions": "# 2 cards\neno1 1"})


def test_missing_iommu_matters_only_on_a_prepared_host(tmp_path: Path) -> None:
    assert warnings(tmp_path) == ""
    SysfsTree(tmp_path).write("etc/default/grub.d", **{"blixard-iommu.cfg": ""})
    assert warnings(tmp_path) == "the IOMMU is off"


@pytest.mark.parametrize(
    ("file", "text", "warning"),
    [
        ("proc/interrupts", "  9:  0  IO-APIC", "does not remap interrupts"),
        ("proc/cmdline", "pcie_acs_override=downstream", "access each other"),
        (COUNTS, "eno1 4", "eno1 has 1 virtual functions instead of 4"),
        (COUNTS, "gone 4", "gone has 0 virtual functions instead of 4"),
        ("sys/class/net/eno1/flags", "0x1002", "no link"),
    ],
)
def test_warning(tmp_path: Path, file: str, text: str, warning: str) -> None:
    prepare_host(tmp_path)
    assert warnings(tmp_path) == ""
    (tmp_path / file).write_text(text)
    assert warning in warnings(tmp_path)


def test_function_in_the_group_of_its_card_is_reported(tmp_path: Path) -> None:
    prepare_host(tmp_path, function_group="1")
    assert "separate IOMMU groups" in warnings(tmp_path)


def test_card_below_a_bridge_gets_a_note_but_no_warning(tmp_path: Path) -> None:
    def has_note() -> bool:
        findings = run_checks(replace(GOOD, devices=gather(tmp_path)))
        return any("guests on the card's bridge" in finding.message for finding in findings)

    prepare_host(tmp_path)
    tree = SysfsTree(tmp_path)
    bond = tree.write("sys/devices/virtual/net/bond0")
    tree.link("sys/class/net/eno1/upper_bond0", bond)
    assert not has_note()
    tree.write(bond / "brport")
    assert (has_note(), warnings(tmp_path)) == (True, "")
