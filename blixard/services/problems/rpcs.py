"""Declares the RPCs for the list of problems."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.services.base.rpc import Rpc, bound
from blixard.services.problems.service import ProblemService

RPCS = (
    Rpc(r.ListProblemsRequest, bound(ProblemService, lambda s: s.list_problems)),
    Rpc(r.GetNodeObservationsRequest, bound(ProblemService, lambda s: s.get_node_observations)),
)
