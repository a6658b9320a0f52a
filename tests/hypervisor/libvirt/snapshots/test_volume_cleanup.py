"""Deleting a domain's snapshots from its volumes, on libvirt's test driver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

import libvirt

from blixard.hypervisor.libvirt.domain.lifecycle import delete_volume_snapshots

ALIAS = '<alias name="ua-volume-data"/>'


@pytest.fixture
def connect() -> Iterator[Any]:
    connection = libvirt.open("test:///default")
    yield connection
    connection.close()


def domain_with(connect: Any, alias: str) -> Any:
    domain = connect.defineXML(
        f"""<domain type="test"><name>web1</name><memory>1024</memory><os><type>hvm</type></os>
        <devices><disk type="file" device="disk"><driver name="qemu" type="qcow2"/>
        <source file="/volumes/data.qcow2"/><target dev="vdc"/>{alias}</disk>
        </devices></domain>"""
    )
    for name in ("s1", "s2"):
        domain.snapshotCreateXML(f"<domainsnapshot><name>{name}</name></domainsnapshot>")
    return domain


def test_snapshots_are_deleted_if_the_domain_has_a_volume(connect: Any) -> None:
    domain = domain_with(connect, ALIAS)
    delete_volume_snapshots(domain)
    assert domain.listAllSnapshots() == []
    delete_volume_snapshots(domain)


def test_snapshots_are_kept_if_the_domain_has_no_volume(connect: Any) -> None:
    domain = domain_with(connect, "")
    delete_volume_snapshots(domain)
    assert len(domain.listAllSnapshots()) == 2
