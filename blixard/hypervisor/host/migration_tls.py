"""Manages the directory from which QEMU loads its certificates for a migration with native TLS.

libvirt has one such directory for the whole host. QEMU reads the files once, when a migration
starts. The file names are defined in QEMU's manual, "TLS setup for network services".
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

DIRECTORY = Path("/etc/pki/qemu/blixard")
"""libvirt's AppArmor profile lets QEMU read everything below /etc/pki/qemu."""
QEMU_CONF = Path("/etc/libvirt/qemu.conf")
REQUIRED_SETTINGS = ("migrate_tls_x509_cert_dir", "migrate_tls_x509_verify")

DH_PARAMETERS = b"""\
-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
"""
"""The content of ``dh-params.pem``: the Diffie-Hellman group ffdhe2048 of RFC 7919.

TLS 1.3 does not use this file. However, without the file the target's QEMU searches for a prime at
the start of every migration.
"""

Role = Literal["server", "client"]
_FILE_NAMES = (
    "ca-cert.pem",
    "dh-params.pem",
    "server-cert.pem",
    "server-key.pem",
    "client-cert.pem",
    "client-key.pem",
)
_FILE_MODE = 0o640


@dataclass(frozen=True)
class CertificateDirectory:
    """The directory, and the libvirt configuration file that must name the directory.

    The directory must belong to root and to QEMU's group. All methods block briefly.
    """

    path: Path = DIRECTORY
    qemu_conf: Path = QEMU_CONF

    def setup_problem(self) -> str:
        """Return why libvirt is not set up to use the directory; '' if it is.

        :raises OSError: if the configuration file cannot be read.
        """
        text = self.qemu_conf.read_text(errors="replace")
        for name, value in zip(REQUIRED_SETTINGS, (f'"{self.path}"', "1"), strict=True):
            found = re.findall(rf"^[ \t]*{name}[ \t]*=[ \t]*([^\s#]+)", text, re.MULTILINE)
            if {entry.replace("'", '"') for entry in found} != {value}:
                return f"{self.qemu_conf} does not set {name} = {value}"
        return "" if self.path.is_dir() else f"{self.path} does not exist"

    def write(self, role: Role, *, ca: bytes, certificate: bytes, key: bytes) -> None:
        """Replace the files with those for one side of a migration. All arguments are PEM.

        The files are deliberately not synced, because they are removed again within seconds.

        :raises OSError: if a file cannot be written.
        """
        self.clear()
        files = {"ca-cert.pem": ca, f"{role}-cert.pem": certificate, f"{role}-key.pem": key}
        if role == "server":
            files["dh-params.pem"] = DH_PARAMETERS
        group = self.path.stat().st_gid
        for name, content in files.items():
            descriptor = os.open(self.path / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                os.fchown(descriptor, -1, group)
                os.fchmod(descriptor, _FILE_MODE)
                file.write(content)

    def clear(self) -> None:
        """Remove the files, if possible. A file that remains makes the next `write` fail."""
        for name in _FILE_NAMES:
            with suppress(OSError):
                (self.path / name).unlink()
