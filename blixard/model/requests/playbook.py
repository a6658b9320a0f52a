"""The request and reply for exporting resources as an Ansible playbook."""

from __future__ import annotations

from blixard.model.base import Value


class ExportPlaybookRequest(Value, frozen=True):
    """Without a filter, selects all resources that the caller can see.

    With `vms` or `labels`, selects the VMs that match all filters, and their dependencies.
    """

    tenant: str = ""
    vms: tuple[str, ...] = ()
    labels: dict[str, str] = {}


class ExportPlaybookReply(Value, frozen=True):
    """A playbook as YAML. `variables` describes the variables for secrets and image sources."""

    playbook: str = ""
    variables: dict[str, str] = {}
    warnings: tuple[str, ...] = ()
