"""Makes Ceph's clients refuse unencrypted connections."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from blixard.model.errors import BlixardError, Code

SETTINGS = {"ms_client_mode": "secure", "ms_mon_client_mode": "secure"}
MONITOR_PORT = 3300
"""Given no port, a client also tries the legacy protocol, which has no encryption."""
CONFIGURATION = Path("/etc/ceph/blixard-secure.conf")
"""libvirt passes settings to QEMU only in a file. AppArmor lets QEMU read ``/etc/ceph/*.conf``."""


def configuration_text(settings: dict[str, str]) -> str:
    """Return a configuration file of Ceph with these settings."""
    return "".join(("[global]\n", *(f"{name} = {value}\n" for name, value in settings.items())))


def install_configuration() -> None:
    """Write `CONFIGURATION` unless it is up to date. The file holds no secret. Blocks."""
    content = configuration_text(SETTINGS).encode()
    with suppress(OSError):
        if CONFIGURATION.read_bytes() == content:
            return
    try:
        with NamedTemporaryFile(dir=CONFIGURATION.parent, buffering=0) as draft:
            draft.write(content)
            os.fchmod(draft.fileno(), 0o644)
            CONFIGURATION.unlink(missing_ok=True)
            with suppress(FileExistsError):  # The thread of another pool was faster.
                CONFIGURATION.hardlink_to(draft.name)
    except OSError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot write {CONFIGURATION} for secure mode ({error.strerror}): install "
            "ceph-common if it is missing, and then run 'systemctl restart blixardd'",
        ) from error
