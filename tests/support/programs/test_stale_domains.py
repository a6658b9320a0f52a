"""Tests that domains of killed runs are removed, and domains of active runs are kept."""

from __future__ import annotations

import tempfile
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.programs.daemon import SCRATCH_PREFIX, scratch_directory
from tests.support.programs.stale_domains import remove_domain, remove_stale_domains, virsh

DOMAIN = """\
<domain type="qemu"><name>{name}</name><memory unit="MiB">16</memory>
<os><type arch="x86_64">hvm</type></os>
<devices><disk type="file" device="disk"><source file="{disk}"/><target dev="vda" bus="virtio"/>
</disk></devices></domain>
"""


@pytest.fixture
def directories() -> Iterator[list[Path]]:
    """Four directories: locked, unlocked, deleted, and not a scratch directory."""
    if not virsh("version"):
        pytest.skip("qemu:///system cannot be opened on this host")
    with ExitStack() as stack:
        used = stack.enter_context(scratch_directory())
        unheld = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=SCRATCH_PREFIX)))
        other = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="other-")))
        gone = unheld.with_name(f"{SCRATCH_PREFIX}{uuid.uuid4().hex}")
        yield [used, unheld, gone, other]


@pytest.mark.libvirt
@pytest.mark.slow
def test_only_domains_of_directories_that_nobody_holds_go(directories: list[Path]) -> None:
    names = [f"left-{uuid.uuid4().hex[:8]}" for _ in directories]
    try:
        for name, directory in zip(names, directories, strict=True):
            with tempfile.NamedTemporaryFile("w", suffix=".xml") as file:
                file.write(DOMAIN.format(name=name, disk=directory / "vms" / "disk.qcow2"))
                file.flush()
                assert "defined" in virsh("define", file.name)
        remove_stale_domains()
        left = virsh("list", "--all", "--name").split()
        assert [name in left for name in names] == [True, False, False, True]
    finally:
        for name in names:
            remove_domain(name)
