"""Declares the RPCs for cluster networks."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import NO_RULE
from blixard.services.base.rpc import Rpc
from blixard.services.network import service
from blixard.services.validation import networks

_NAME = {"name": networks.NAME}

RPCS = (
    Rpc(
        r.SetNetworkRequest,
        service.set_network,
        {"spec": NO_RULE._replace(required=True), "update_mask": networks.MASK},
        check=networks.check_set_network,
    ),
    Rpc(r.DeleteNetworkRequest, service.delete_network, _NAME | networks.OWNER_OR_ALL),
    Rpc(r.GetNetworkRequest, service.get_network, _NAME),
    Rpc(r.ListNetworksRequest, service.list_networks),
)
