"""Microsoft's 2023 certificates are added to the variable stores of the installed OVMF."""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha1
from pathlib import Path
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.hypervisor.host.firmware import secure_boot_template
from blixard.hypervisor.libvirt.domain.secure_boot import prepare_variables
from blixard.hypervisor.libvirt.xml.metadata import NAMESPACE
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.hypervisor.secure_boot.enrolment import (
    has_2023_certificates,
    template_problem,
    with_2023_certificates,
)
from blixard.hypervisor.secure_boot.variable_store import DB, KEK, certificates, with_certificate
from blixard.model.errors import BlixardError

KEK_2023 = "459ab6fb5e284d272d5e3e6abc8ed663829d632b"
WINDOWS_2023 = "45a0fa32604773c82433c3b7d59e7466b3ac0c67"
UEFI_2023 = "b5eeb4a6706048073f0ed296e7f580a790b59eaa"
OPTION_ROM_2023 = "3fb39e2b8bd183bf9e4594e72183ca60afcd4277"


def without(store: bytes, subject: bytes) -> bytes:
    for der in (*certificates(store, KEK), *certificates(store, DB)):
        if subject in der:
            store = store.replace(der, bytes(len(der)))
    return store


def old_store() -> bytes:
    template = secure_boot_template()
    assert template is not None, "install the package ovmf"
    return without(template.read_bytes(), b"CA 2023")


def added_thumbprints(store: bytes) -> list[list[str]]:
    updated, added = with_2023_certificates(store), []
    assert len(updated) == len(store)
    for database in (KEK, DB):
        old, new = certificates(store, database), certificates(updated, database)
        assert new[: len(old)] == old
        added.append([sha1(der, usedforsecurity=False).hexdigest() for der in new[len(old) :]])
    return added


def prepare(path: Path, *, is_requested: bool) -> bytes:
    request = "certificates='2023'" if is_requested else ""
    mark = f"<domain xmlns='{NAMESPACE}' directory='{path.parent}' {request}/>"
    xml = f"<domain><metadata>{mark}</metadata><os><nvram>{path}</nvram></os></domain>"
    prepare_variables(from_xml(xml))
    return path.read_bytes()


def test_certificates_are_added_once() -> None:
    assert added_thumbprints(old_store()) == [
        [KEK_2023],
        [WINDOWS_2023, UEFI_2023, OPTION_ROM_2023],
    ]
    assert added_thumbprints(with_2023_certificates(old_store())) == [[], []]


def test_removed_certificate_gets_no_successor() -> None:
    assert added_thumbprints(without(old_store(), b"UEFI CA 2011")) == [[KEK_2023], [WINDOWS_2023]]


def test_full_store_is_refused() -> None:
    with pytest.raises(ValueError, match="full"):
        with_certificate(old_store(), DB, UUID(int=1), bytes(len(old_store())))


@given(st.integers(0, 200) | st.integers(0, 24_000), st.binary(min_size=1, max_size=64))
def test_damaged_store_keeps_its_size_or_is_refused(offset: int, damage: bytes) -> None:
    store = bytearray(old_store())
    store[offset : offset + len(damage)] = damage
    with suppress(ValueError):
        assert len(with_2023_certificates(bytes(store))) == len(store)


def test_existing_store_changes_only_on_request(tmp_path: Path) -> None:
    path = tmp_path / "nvram-secure.fd"
    assert has_2023_certificates(prepare(path, is_requested=False))
    path.write_bytes(old_store())
    assert prepare(path, is_requested=False) == old_store()
    assert has_2023_certificates(prepare(path, is_requested=True))
    path.write_bytes(b"damaged")
    with pytest.raises(BlixardError, match="turn secure_boot_2023 off"):
        prepare(path, is_requested=True)
    assert prepare(path, is_requested=False) == b"damaged"


def test_unusable_template_is_reported(tmp_path: Path) -> None:
    template = tmp_path / "template"
    assert template_problem(secure_boot_template()) == ""
    assert "enrolled keys" in template_problem(None)
    assert "cannot use" in template_problem(template)
    template.write_bytes(without(old_store(), b"2011"))
    assert "lacks" in template_problem(template)
