"""Client methods for cluster networks."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.network import Network, NetworkSpec


class NetworkCalls(Calls):
    """AsyncClient's methods for cluster networks."""

    async def set_network(
        self,
        spec: NetworkSpec,
        *,
        fields: Iterable[str] = (),
        create_only: bool = False,
        dry_run: bool = False,
        expect_revision: int = 0,
    ) -> r.NetworkReply:
        """Create or change a cluster network.

        :param fields: the fields of `spec` to apply. By default, all fields apply.
        :param create_only: fail with ALREADY_EXISTS if the network exists.
        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        request = r.SetNetworkRequest(
            spec=spec,
            update_mask=tuple(fields),
            create_only=create_only,
            dry_run=dry_run,
            expect_revision=expect_revision,
        )
        return await self._unary(request, r.NetworkReply)

    async def delete_network(
        self, name: str, *, tenant: str = "", dry_run: bool = False
    ) -> r.NetworkReply:
        """Delete a cluster network that no VM uses.

        :param tenant: fail unless the network belongs to this tenant.
        """
        request = r.DeleteNetworkRequest(name=name, dry_run=dry_run, tenant=tenant)
        return await self._unary(request, r.NetworkReply)

    async def network(self, name: str) -> Network:
        """Return a cluster network."""
        reply = await self._unary(r.GetNetworkRequest(name=name), r.NetworkReply)
        return present(reply.network, "network")

    async def networks(self) -> tuple[Network, ...]:
        """List the networks that are defined cluster-wide.

        For the networks in each node's own configuration, use the method `nodes`.
        """
        return (await self._unary(r.ListNetworksRequest(), r.ListNetworksReply)).networks
