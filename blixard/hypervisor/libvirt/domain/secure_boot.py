"""Prepares the Secure Boot variable store of a domain that is about to boot. Blocks."""

from __future__ import annotations

from pathlib import Path
from xml.etree.ElementTree import Element

import structlog

from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.firmware import secure_boot_template
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.xml.domain import domain_directory, requests_2023_certificates
from blixard.hypervisor.secure_boot.enrolment import with_2023_certificates
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


def prepare_variables(definition: Element) -> None:
    """Create a missing store with Microsoft's 2023 certificates, or add them on request.

    An existing store changes only on request, because the firmware measures the certificates into
    the TPM. Raises FAILED_PRECONDITION if a requested change is impossible.
    """
    path = VmFiles(domain_directory(definition)).uefi_variables(secure_boot=True)
    nvram = definition.find("os/nvram")
    if nvram is None or nvram.text != str(path):
        return
    current, is_requested = nvram_tpm.read(path), requests_2023_certificates(definition)
    if current and not is_requested:
        return
    # libvirt 9.0 selects the firmware only during the start, so its definitions name no template.
    template = Path(name) if (name := nvram.get("template")) else secure_boot_template()
    try:
        updated = with_2023_certificates(current or nvram_tpm.read(template))
    except ValueError as error:
        problem = f"cannot add Microsoft's 2023 certificates to {path}: {error}"
        if is_requested:
            message = f"{problem}; turn secure_boot_2023 off to start the VM without them"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
        _log.warning("%s; libvirt creates the file from its template", problem)
        return
    if updated != current:
        nvram_tpm.write_or_remove(path, updated)
