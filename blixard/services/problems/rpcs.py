"""Declares the RPCs for the list of problems and for diagnostics."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import VM_NAME
from blixard.services.base.rpc import Rpc, bound
from blixard.services.problems.diagnostics import get_node_diagnostics
from blixard.services.problems.service import ProblemService
from blixard.services.problems.support_archive import SupportArchiveService

RPCS = (
    Rpc(r.ListProblemsRequest, bound(ProblemService, lambda s: s.list_problems)),
    Rpc(
        r.GetNodeObservationsRequest,
        bound(ProblemService, lambda s: s.get_node_observations),
        {"probed_node": optional(VM_NAME)},
    ),
    Rpc(r.GetNodeDiagnosticsRequest, get_node_diagnostics, {"name": optional(VM_NAME)}),
    Rpc(r.ExportSupportArchiveRequest, bound(SupportArchiveService, lambda s: s.export)),
)
