"""Tests the lifecycle benchmark's baseline, which uses libvirt directly."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.common.plain_libvirt import URI, PlainLibvirt
from blixard.hypervisor.libvirt.host.accelerator import BOOT_DISK
from tests.support.programs.daemon import scratch_directory

pytestmark = pytest.mark.libvirt


@pytest.fixture
def root() -> Iterator[Path]:
    with scratch_directory() as path:
        yield path


def domains(prefix: str) -> dict[str, bool]:
    """Return whether each domain with the given name prefix is active."""
    import libvirt

    connection = libvirt.open(URI)
    try:
        return {
            domain.name(): bool(domain.isActive())
            for domain in connection.listAllDomains()
            if domain.name().startswith(prefix)
        }
    finally:
        connection.close()


def test_close_removes_only_its_own_domains(root: Path) -> None:
    base = root / "base.raw"
    base.write_bytes(BOOT_DISK)
    prefix = f"benchtest-{os.getpid()}-"
    bystander = PlainLibvirt(root / "other", base, f"{prefix}other-", memory_mib=64)
    peer = PlainLibvirt(root / "plain", base, f"{prefix}a-", memory_mib=64)
    try:
        bystander.create_and_start(f"{prefix}other-1")
        peer.run_concurrently(peer.create_and_start, [f"{prefix}a-1", f"{prefix}a-2"])
        assert domains(prefix) == dict.fromkeys(
            (f"{prefix}other-1", f"{prefix}a-1", f"{prefix}a-2"), True
        )
        peer.destroy_and_remove(f"{prefix}a-1")
        assert domains(f"{prefix}a-") == {f"{prefix}a-2": True}
        assert not (root / "plain" / f"{prefix}a-1").exists()
        peer.close()
        assert domains(prefix) == {f"{prefix}other-1": True}
    finally:
        bystander.close()
