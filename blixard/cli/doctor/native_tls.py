"""Checks that this host is set up for live migration over QEMU's native TLS."""

from __future__ import annotations

import os
import pwd
import stat
from collections.abc import Iterator
from typing import TYPE_CHECKING

from blixard.cli.doctor.facts import Facts, Finding, Level, NativeTlsFacts
from blixard.hypervisor.host.migration_tls import CertificateDirectory
from blixard.hypervisor.libvirt.host.qemu import query_qemu

if TYPE_CHECKING:
    from blixard.config.settings import Settings

_CHECK = "migration"
_GROUP_ACCESS = stat.S_IRGRP | stat.S_IXGRP


def gather(settings: Settings, directory: CertificateDirectory | None = None) -> NativeTlsFacts:
    """Inspect libvirt's settings and the certificate directory. Blocking."""
    directory = directory or CertificateDirectory()
    if settings.migration.data_path == "tunnel":
        return NativeTlsFacts(enabled=False)
    try:
        problem = directory.setup_problem() or _permission_problem(directory, settings)
    except OSError as error:
        return NativeTlsFacts(problem=str(error), checked=False)
    return NativeTlsFacts(problem=problem, ports=settings.migration.native_ports)


def _permission_problem(directory: CertificateDirectory, settings: Settings) -> str:
    """Return what is wrong with the directory's permissions, or ''.

    The directory holds QEMU's private key, which QEMU reads through the group permissions. Only
    root may write to the directory, so that no other user can replace the key.
    """
    status = directory.path.stat()
    if status.st_uid != 0 or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        return f"users other than root can write to {directory.path}"
    account = query_qemu(settings.vm.libvirt_uri).account
    has_group = account is None or _can_use_group(*account, status.st_gid)
    if status.st_mode & _GROUP_ACCESS != _GROUP_ACCESS or not has_group:
        return f"QEMU's group cannot read {directory.path}"
    return ""


def _can_use_group(uid: int, primary_gid: int, gid: int) -> bool:
    """Return whether QEMU has a group's access. libvirt adds the user's supplementary groups."""
    try:
        return uid == 0 or gid in os.getgrouplist(pwd.getpwuid(uid).pw_name, primary_gid)
    except KeyError:
        return gid == primary_gid


def check_native_tls(facts: Facts) -> Iterator[Finding]:
    """Report whether this host's live migrations can use native TLS or must be tunnelled."""
    found = facts.native_tls
    if found is None or facts.requirements.backend != "libvirt" or facts.requirements.witness:
        return
    if not found.enabled:
        message = 'live migrations use the tunnel: migration.data_path is "tunnel"'
        yield Finding(check=_CHECK, level=Level.OK, message=message)
    elif not found.checked:
        yield Finding(
            check=_CHECK,
            level=Level.WARN,
            message=f"not checked: {found.problem}",
            remedy="run blixard doctor as root",
        )
    elif found.problem:
        yield Finding(
            check=_CHECK,
            level=Level.WARN,
            message=f"live migrations cannot use native TLS, and use the tunnel: {found.problem}",
            remedy="set up the host as in docs/getting-started/install.md, section Native TLS",
        )
    else:
        message = f"libvirt is set up for native TLS, on TCP ports {found.ports}"
        yield Finding(check=_CHECK, level=Level.OK, message=message)
