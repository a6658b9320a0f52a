"""Translates libvirt's error for missing UEFI firmware.

libvirt 9.0 selects the firmware when a guest starts. Later libvirt versions select it when the
domain is defined.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

import libvirt

from blixard.model.errors import BlixardError, Code

# Matches "Unable to find any firmware to satisfy 'efi'" (9.0), "Unable to find 'efi' firmware that
# is compatible with the current configuration" (11.3), and their translations. The text has to be
# matched, because many other errors have the same error code.
_NOT_FOUND = re.compile(r"[^\w./-]efi[^\w./-]")


@contextmanager
def translate_firmware_errors() -> Iterator[None]:
    """Raise FAILED_PRECONDITION if libvirt's error text shows that UEFI firmware is missing."""
    try:
        yield
    except libvirt.libvirtError as error:
        if error.get_error_code() != libvirt.VIR_ERR_OPERATION_FAILED or not _NOT_FOUND.search(
            str(error)
        ):
            raise
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "libvirt found no UEFI firmware on this host: install the package ovmf",
            field="firmware",
        ) from error
