"""Declares the RPCs for exporting VMs and for the node's unmanaged libvirt domains."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.rpc import Rpc
from blixard.services.importing.adopt import list_foreign_domains
from blixard.services.importing.export import export_vm
from blixard.services.validation.fields import NAME

RPCS = (
    Rpc(r.ExportVmRequest, export_vm, NAME),
    Rpc(r.ListForeignDomainsRequest, list_foreign_domains),
)
