"""Queries the versions of libvirtd and its hypervisor over a short-lived connection."""

from __future__ import annotations

import libvirt

from blixard.hypervisor.libvirt.connection.errors import translate


def query_versions(uri: str) -> tuple[str, str]:
    """Return libvirt's version, and the hypervisor's name and version. Blocking.

    :raises BlixardError: if the connection fails.
    """
    # Keep libvirt from printing the errors that it also raises.
    libvirt.registerErrorHandler(lambda _, __: None, None)
    try:
        connect = libvirt.openReadOnly(uri)
        try:
            libvirtd, hypervisor = connect.getLibVersion(), connect.getVersion()
            kind: str = connect.getType()
        finally:
            connect.close()
    except libvirt.libvirtError as error:
        raise translate(error, "be reached") from error
    return format_version(libvirtd), f"{kind} {format_version(hypervisor)}"


def format_version(number: int) -> str:
    """Format a libvirt version number: 9000000 is 9.0.0."""
    return f"{number // 1_000_000}.{number // 1000 % 1000}.{number % 1000}"
