"""Requests and replies of NetworkService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.network import Network, NetworkSpec


class SetNetworkRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; if it is empty, all fields apply.

    With `create_only`, the call fails if the network exists.
    """

    spec: NetworkSpec = NetworkSpec()
    update_mask: tuple[str, ...] = ()
    create_only: bool = False
    dry_run: bool = False
    expect_revision: int = 0


class DeleteNetworkRequest(Value, frozen=True):
    name: str = ""
    dry_run: bool = False
    tenant: str = ""


class GetNetworkRequest(Value, frozen=True):
    name: str = ""


class NetworkReply(Value, frozen=True):
    """`network` is None after a deletion. `before` and `after` are the definitions as YAML."""

    network: Network | None = None
    changed: bool = False
    before: str = ""
    after: str = ""


class ListNetworksRequest(Value, frozen=True):
    pass


class ListNetworksReply(Value, frozen=True):
    networks: tuple[Network, ...] = ()
