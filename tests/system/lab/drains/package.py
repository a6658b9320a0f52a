"""A package that asks for a reboot when it is upgraded, as kernels and libraries do."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.system.lab.moves.host import Host

NAME = "asks-for-reboot"
_MAKE = f"""
set -e
make() {{
    mkdir -p {NAME}/DEBIAN
    cat >{NAME}/DEBIAN/control <<END
Package: {NAME}
Version: $1
Architecture: all
Maintainer: Blixard contributors <blixard@localhost>
Description: asks for a reboot
END
    printf '#!/bin/sh\\n%s\\n' "$2" >{NAME}/DEBIAN/postinst
    chmod 755 {NAME}/DEBIAN/postinst
    dpkg-deb --build {NAME} {NAME}_$1.deb
}}
cd "$(mktemp -d)"
make 1 true
dpkg --install {NAME}_1.deb
make 2 'touch /run/reboot-required'
cp /srv/mirror/Packages /srv/mirror/Packages.before
mv {NAME}_2.deb /srv/mirror
cd /srv/mirror
{{
    dpkg-deb --field {NAME}_2.deb
    echo "Filename: ./{NAME}_2.deb"
    echo "Size: $(stat -c %s {NAME}_2.deb)"
    echo "SHA256: $(sha256sum {NAME}_2.deb | cut -d' ' -f1)"
    echo
}} >>Packages
apt-get -qq update
"""
_REMOVE = f"""
set -e
cd /srv/mirror
mv Packages.before Packages
rm {NAME}_2.deb
dpkg --purge {NAME}
apt-get -qq update
"""


@contextmanager
def newer_package(host: Host) -> Iterator[None]:
    """Install the package on the host, and put a newer version in the host's mirror."""
    host.run("sh", "-c", _MAKE)
    try:
        yield
    finally:
        host.run("sh", "-c", _REMOVE)
