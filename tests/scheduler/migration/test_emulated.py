"""Migration warnings for guests that an old QEMU emulates."""

from __future__ import annotations

import pytest

from blixard.model.replicated.records import NodeRecord
from blixard.scheduler.migration.emulated import lost_writes_warning


@pytest.mark.parametrize(
    ("accelerator", "hypervisor", "risk"),
    [
        ("tcg", "QEMU 7.2.22, libvirt 9.0.0", True),
        ("tcg", "QEMU 10.0.2, libvirt 11.3.0", False),
        ("tcg", "QEMU 9.0.0, libvirt 10.3.0", False),
        ("kvm", "QEMU 7.2.22, libvirt 9.0.0", False),
        ("tcg", "fake", False),
        ("tcg", "", False),
    ],
)
def test_only_old_qemu_with_tcg_risks_lost_writes(
    accelerator: str, hypervisor: str, risk: bool
) -> None:
    node = NodeRecord(name="n1", accelerator=accelerator, hypervisor=hypervisor)
    assert bool(lost_writes_warning(node)) is risk
