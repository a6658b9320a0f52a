"""Requests and replies for deleted VMs and their retention."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.deleted_vm import DeletedVm
from blixard.model.vm import Vm


class ListDeletedVmsRequest(Value, frozen=True):
    """A deleted VM must match all given filters."""

    name: str = ""
    node: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListDeletedVmsReply(Value, frozen=True):
    deleted_vms: tuple[DeletedVm, ...] = ()
    next_page_token: str = ""


class UndeleteVmRequest(Value, frozen=True):
    """`uuid` and `tenant` choose among several deleted VMs that have the `name`."""

    name: str = ""
    uuid: str = ""
    new_name: str = ""
    without_nics: bool = False
    dry_run: bool = False
    tenant: str = ""


class UndeleteVmReply(Value, frozen=True):
    """`warnings` name the addresses, ports and volumes that the VM does not get back."""

    vm: Vm | None = None
    warnings: tuple[str, ...] = ()


class PurgeDeletedVmRequest(Value, frozen=True):
    """`uuid` and `tenant` choose among several deleted VMs that have the `name`."""

    name: str = ""
    uuid: str = ""
    dry_run: bool = False
    tenant: str = ""


class PurgeDeletedVmReply(Value, frozen=True):
    """`pending` means that the node has yet to remove the files."""

    changed: bool = False
    pending: bool = False


class GetVmRetentionRequest(Value, frozen=True):
    pass


class SetVmRetentionRequest(Value, frozen=True):
    """`seconds` applies to later deletions. 0 turns retention off."""

    seconds: int = 0
    expect_revision: int = 0


class VmRetentionReply(Value, frozen=True):
    seconds: int = 0
    changed: bool = False
    revision: int = 0
