"""Client methods for storage pools."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.pool import Pool, PoolSpec


class PoolCalls(Calls):
    """AsyncClient's methods for storage pools."""

    async def set_pool(
        self,
        spec: PoolSpec,
        *,
        fields: Iterable[str] = (),
        create_only: bool = False,
        dry_run: bool = False,
        expect_revision: int = 0,
        ceph_key: str = "",
    ) -> r.PoolReply:
        """Create or change a storage pool.

        :param fields: the fields of `spec` to apply. By default, all fields apply.
        :param create_only: fail with ALREADY_EXISTS if the pool exists.
        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param ceph_key: the key of an RBD pool's user, or a keyring. '' keeps the stored key.
        """
        request = r.SetPoolRequest(
            spec=spec,
            update_mask=tuple(fields),
            create_only=create_only,
            dry_run=dry_run,
            expect_revision=expect_revision,
            ceph_key=ceph_key or UNSET,
        )
        return await self._unary(request, r.PoolReply)

    async def delete_pool(
        self, name: str, *, tenant: str = "", dry_run: bool = False
    ) -> r.PoolReply:
        """Delete a storage pool that holds no disk.

        :param tenant: fail unless the pool belongs to this tenant.
        """
        request = r.DeletePoolRequest(name=name, dry_run=dry_run, tenant=tenant)
        return await self._unary(request, r.PoolReply)

    async def accept_empty_pool(
        self, name: str, *, node: str = "", dry_run: bool = False
    ) -> r.AcceptEmptyPoolReply:
        """Accept a replaced drive or export of a pool, and record its former disks as lost.

        :param node: the node with the replaced drive. Required for a local pool.
        """
        request = r.AcceptEmptyPoolRequest(name=name, node=node, dry_run=dry_run)
        return await self._unary(request, r.AcceptEmptyPoolReply)

    async def pool(self, name: str) -> Pool:
        """Return a storage pool."""
        reply = await self._unary(r.GetPoolRequest(name=name), r.PoolReply)
        return present(reply.pool, "pool")

    async def pools(self) -> tuple[Pool, ...]:
        """List the storage pools."""
        return (await self._unary(r.ListPoolsRequest(), r.ListPoolsReply)).pools
