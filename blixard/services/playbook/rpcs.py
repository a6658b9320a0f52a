"""Declares the RPC that exports a playbook."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax import validate
from blixard.model.syntax.rule import Rule
from blixard.services.base.rpc import Rpc
from blixard.services.playbook.service import export_playbook
from blixard.services.validation.fields import OWNER


def _check_vm_names(names: tuple[str, ...], field: str) -> None:
    for position, name in enumerate(names):
        validate.vm_name(name, f"{field}[{position}]")


_VM_NAMES = Rule(_check_vm_names, {"items": {"type": "string", **validate.VM_NAME.keywords}})

RPCS = (
    Rpc(
        r.ExportPlaybookRequest,
        export_playbook,
        {**OWNER, "vms": _VM_NAMES},
    ),
)
