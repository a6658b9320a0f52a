"""Declares the RPCs for exporting VMs and for the node's unmanaged libvirt domains."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.validate import line
from blixard.services.base.rpc import Rpc
from blixard.services.importing.adopt import discard_foreign_domain, list_foreign_domains
from blixard.services.importing.export import export_vm
from blixard.services.validation.fields import DOMAIN_MAX, NAME, required

RPCS = (
    Rpc(r.ExportVmRequest, export_vm, NAME),
    Rpc(r.ListForeignDomainsRequest, list_foreign_domains),
    Rpc(
        r.DiscardForeignDomainRequest,
        discard_foreign_domain,
        {
            "domain": required(
                "the name of an orphaned domain on the node", line(DOMAIN_MAX), minLength=1
            )
        },
    ),
)
