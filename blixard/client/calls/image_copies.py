"""Client methods for image replicas: placement, listing and transfers."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.image import ImageRules


class ImageCopyCalls(Calls):
    """AsyncClient's methods for image replicas.

    `on` selects nodes by name, by a label as ``KEY=VALUE``, or with ``*`` for all.
    """

    async def prefetch_image(
        self, name: str, version: str, on: Sequence[str] = (), *, cancel: bool = False
    ) -> r.ImageReply:
        """Fetch an image to nodes in advance.

        `cancel` withdraws the prefetch requests for `on`, or all of them if `on` is empty.
        """
        request = r.PrefetchVmImageRequest(name=name, version=version, on=tuple(on), cancel=cancel)
        return await self._unary(request, r.ImageReply)

    async def pin_image(self, name: str, version: str, on: Sequence[str]) -> r.ImageReply:
        """Pin an image to nodes, which fetch it and keep it until it is unpinned."""
        request = r.PinVmImageRequest(name=name, version=version, on=tuple(on))
        return await self._unary(request, r.ImageReply)

    async def unpin_image(self, name: str, version: str, on: Sequence[str] = ()) -> r.ImageReply:
        """Remove an image's pins for `on`, or all of its pins if `on` is empty."""
        request = r.PinVmImageRequest(name=name, version=version, on=tuple(on), unpin=True)
        return await self._unary(request, r.ImageReply)

    async def replicate_image(self, name: str, version: str, replicas: int) -> r.ImageReply:
        """Set an image's minimum number of replicas. 0 uses the cluster's image rules."""
        request = r.ReplicateVmImageRequest(name=name, version=version, replicas=replicas)
        return await self._unary(request, r.ImageReply)

    async def drop_image_copy(self, name: str, version: str, *, node: str = "") -> r.ImageReply:
        """Remove an image's replica from `node`, by default the connected node.

        :raises BlixardError: FAILED_PRECONDITION, with the reason, if the replica is still needed.
        """
        request = r.DropVmImageCopyRequest(name=name, version=version, node=node)
        return await self._unary(request, r.ImageReply)

    async def image_copies(self, *, node: str = "") -> r.ListVmImageCopiesReply:
        """List the image replicas on `node`, by default the connected node."""
        return await self._unary(r.ListVmImageCopiesRequest(node=node), r.ListVmImageCopiesReply)

    async def image_transfers(
        self, name: str = "", *, version: str = "", node: str = ""
    ) -> r.ImageTransfersReply:
        """List the active and pending image transfers."""
        request = r.ListImageTransfersRequest(name=name, version=version, node=node)
        return await self._unary(request, r.ImageTransfersReply)

    def watch_image_transfers(
        self,
        name: str = "",
        *,
        version: str = "",
        node: str = "",
        until_done: bool = False,
        timeout_seconds: int = 0,
    ) -> AsyncGenerator[r.ImageTransfersReply, None]:
        """Stream the list of image transfers each time it changes.

        With `until_done`, the stream ends when no transfer is pending or a transfer fails. A
        nonzero `timeout_seconds` also ends the stream after that time. To find out which transfers
        did not complete, look for pending transfers in the last item.
        """
        request = r.WatchImageTransfersRequest(
            name=name,
            version=version,
            node=node,
            until_done=until_done,
            timeout_seconds=timeout_seconds,
        )
        return self._stream_items(request, r.ImageTransfersReply)

    async def cancel_image_transfer(self, name: str, version: str, *, node: str = "") -> bool:
        """Cancel an image's transfer to `node`, by default the connected node.

        Return False if there is no such transfer.
        """
        request = r.CancelImageTransferRequest(name=name, version=version, node=node)
        return (await self._unary(request, r.CancelImageTransferReply)).changed

    async def image_rules(self) -> ImageRules:
        """Return the cluster's rules for image replicas."""
        reply = await self._unary(r.GetImageRulesRequest(), r.ImageRulesReply)
        return present(reply.rules, "rules")

    async def set_image_rules(
        self, rules: ImageRules, update_mask: Sequence[str], *, expect_revision: int = 0
    ) -> r.ImageRulesReply:
        """Change the image rules that `update_mask` names.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        request = r.SetImageRulesRequest(
            rules=rules, update_mask=tuple(update_mask), expect_revision=expect_revision
        )
        return await self._unary(request, r.ImageRulesReply)
