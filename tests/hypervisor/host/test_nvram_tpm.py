"""The UEFI variables and the TPM state that are stored with a snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError
from tests.hypervisor.values import example_domain


@pytest.mark.parametrize(("secure_boot", "expected"), [(False, b"old"), (True, b"keys")])
def test_clone_gets_the_snapshots_variables_unless_they_lack_its_keys(
    tmp_path: Path, secure_boot: bool, expected: bytes
) -> None:
    source, clone = VmFiles(tmp_path), VmFiles(tmp_path / "clone")
    source.nvram.write_bytes(b"old")
    state = nvram_tpm.capture(source, source.nvram.name, source.tpm_state)
    nvram_tpm.store_for_snapshot(source, "before", state)
    source.nvram.write_bytes(b"new")
    source.uefi_variables(secure_boot=True).write_bytes(b"keys")
    domain = example_domain(directory=str(clone.directory), secure_boot=secure_boot)
    nvram_tpm.copy_variables(source, domain, "before")
    assert clone.uefi_variables(secure_boot=secure_boot).read_bytes() == expected


def test_damaged_state_is_reported(tmp_path: Path) -> None:
    files = VmFiles(tmp_path)
    files.snapshot_state("before").write_bytes(b"")
    with pytest.raises(BlixardError, match="is damaged"):
        nvram_tpm.load_for_snapshot(files, "before")
