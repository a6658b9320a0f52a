"""Encrypts the cloud-init user-data that version 0.1.0 stored as plaintext.

A snapshot of the cluster state is taken afterwards, but that does not erase the plaintext from
disk. Old files of the consensus log still contain the plaintext until a later compaction deletes
them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import structlog

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.security.secretbox import SecretBox

_log = structlog.get_logger(__name__)


async def encrypt_plaintext_user_data(
    vms: list[VmRecord],
    secrets: SecretBox,
    *,
    propose: Callable[[c.Body], Awaitable[Outcome]],
    snapshot: Callable[[], Awaitable[None]],
) -> None:
    """Encrypt any plaintext user-data of `vms`, which are this node's VMs."""
    plaintext_vms = [vm for vm in vms if vm.spec.user_data]
    for vm in plaintext_vms:
        sealed = secrets.seal(vm.spec.user_data, user_data_of(vm.uuid))
        await propose(c.SealVm(uuid=vm.uuid, user_data=sealed))
    if plaintext_vms:
        await snapshot()
        _log.warning(
            "encrypted user-data that an earlier version stored as plaintext",
            vms=len(plaintext_vms),
        )
