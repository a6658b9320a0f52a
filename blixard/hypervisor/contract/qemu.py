"""Describes how the host's running guests relate to its installed QEMU."""

from __future__ import annotations

from typing import NamedTuple


class QemuSurvey(NamedTuple):
    """The result of one comparison.

    :param installation: a number that changes whenever the installed QEMU is replaced,
        libvirt restarts, or the memory that guests can get changes. Each affects the host's facts.
    :param outdated: the process ID of each guest that started before a replacement, by UUID.
    """

    installation: int
    outdated: dict[str, int]
