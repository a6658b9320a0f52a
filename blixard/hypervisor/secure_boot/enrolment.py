"""Enrols Microsoft's 2023 certificates, which succeed the 2011 certificates in OVMF's template.

See docs/design/guest-hardware.md#secure-boot-certificates.
"""

from __future__ import annotations

from hashlib import sha256
from importlib.resources import files
from pathlib import Path
from ssl import PEM_cert_to_DER_cert
from uuid import UUID

from blixard.hypervisor.secure_boot.variable_store import DB, KEK, certificates, with_certificate

_MICROSOFT = UUID("77fa9abd-0359-4d32-bd60-28f4e78f784b")
_KEK_2011 = "a1117f516a32cefcba3f2d1ace10a87972fd6bbe8fe0d0b996e09e65d802a503"
_WINDOWS_2011 = "e8e95f0733a55e8bad7be0a1413ee23c51fcea64b3c8fa6a786935fddcc71961"
_UEFI_2011 = "48e99b991f57fc52f76149599bff0a58c47154229b9f8d603ac40d3500248507"
_SUCCESSORS = (
    (KEK, _KEK_2011, "kek-2023.crt"),
    (DB, _WINDOWS_2011, "windows-2023.crt"),
    (DB, _UEFI_2011, "uefi-2023.crt"),
    (DB, _UEFI_2011, "option-rom-2023.crt"),
)
"""The database, the SHA-256 of a 2011 certificate, and the file of that certificate's successor."""


def with_2023_certificates(store: bytes) -> bytes:
    """Return a variable store that also has the successor of each of its 2011 certificates.

    A guest whose owner has removed one of Microsoft's certificates therefore gains no new trust.

    :raises ValueError: if the store is malformed or full.
    """
    for database, predecessor, name in _SUCCESSORS:
        enrolled = certificates(store, database)
        successor = _read_certificate(name)
        is_trusted = any(sha256(other).hexdigest() == predecessor for other in enrolled)
        if is_trusted and successor not in enrolled:
            store = with_certificate(store, database, _MICROSOFT, successor)
    return store


def has_2023_certificates(store: bytes) -> bool:
    """Return whether a store has all 2023 certificates. Raises ValueError if it is malformed."""
    return all(
        _read_certificate(name) in certificates(store, database)
        for database, _, name in _SUCCESSORS
    )


def template_problem(template: Path | None) -> str:
    """Return why a new store from this template would lack the 2023 certificates, or ''. Blocks."""
    if template is None:
        return "no installed firmware has enrolled keys"
    try:
        is_complete = has_2023_certificates(with_2023_certificates(template.read_bytes()))
    except (OSError, ValueError) as error:
        return f"cannot use {template}: {error}"
    return "" if is_complete else f"{template} lacks Microsoft's 2011 certificates"


def _read_certificate(name: str) -> bytes:
    return PEM_cert_to_DER_cert((files(__package__) / "certificates" / name).read_text())
