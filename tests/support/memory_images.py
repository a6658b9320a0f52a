"""Image replicas of the in-memory cluster. Replicas exist as soon as they are requested."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image, ImageRules, Placing
from blixard.model.transfer import Priority, TransferPhase

NODES = ("demo1", "demo2")
UNDER_WAY = r.ImageTransfer(
    image="tiny-debian:1",
    node="demo2",
    phase=TransferPhase.FETCHING,
    priority=Priority.REPLICA,
    reason="pinned on demo2",
    total_bytes=4 << 20,
    done_bytes=1 << 20,
    bytes_per_second=1 << 20,
    eta_seconds=3,
    started_at_ms=1,
    sources=(r.ImageSource(node="demo1", bytes=1 << 20, bytes_per_second=1 << 20),),
)


class MemoryImageCopies:
    """Handlers by method name. A watcher receives the items of `transfers` in order."""

    def __init__(self, images: dict[tuple[str, str], Image]) -> None:
        self._images = images
        self.rules = ImageRules()
        self.transfers: list[tuple[r.ImageTransfer, ...]] = [(UNDER_WAY,), ()]

    def handlers(self) -> dict[str, Callable[[Any], Awaitable[Any]]]:
        return {
            "PrefetchVmImage": self._prefetch,
            "PinVmImage": self._pin,
            "ReplicateVmImage": self._replicate,
            "DropVmImageCopy": self._drop,
            "ListVmImageCopies": self._copies,
            "ListImageTransfers": self._transfers,
            "CancelImageTransfer": self._cancel,
            "GetImageRules": self._get_rules,
            "SetImageRules": self._set_rules,
        }

    async def watch(self) -> AsyncGenerator[r.ImageTransfersReply, None]:
        for transfers in self.transfers:
            yield r.ImageTransfersReply(transfers=transfers)

    def _placed(self, request: Any, placing: Placing, *holders: str) -> r.ImageReply:
        old = self._images.get((request.name, request.version))
        if old is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no image {request.name}", field="name")
        held = tuple(sorted({*old.holders, *holders}))
        new = replace(old, placing=placing, holders=held)
        self._images[request.name, request.version] = new
        return r.ImageReply(image=new, changed=new != old)

    async def _prefetch(self, request: r.PrefetchVmImageRequest) -> r.ImageReply:
        on = () if request.cancel else request.on
        return self._placed(request, Placing(prefetch=on), *on)

    async def _pin(self, request: r.PinVmImageRequest) -> r.ImageReply:
        on = () if request.unpin else request.on
        return self._placed(request, Placing(pins=on), *(NODES if "*" in on else on))

    async def _replicate(self, request: r.ReplicateVmImageRequest) -> r.ImageReply:
        placing = Placing(replicas=request.replicas)
        return self._placed(request, placing, *NODES[: request.replicas])

    async def _drop(self, request: r.DropVmImageCopyRequest) -> r.ImageReply:
        image = self._images[request.name, request.version]
        left = tuple(holder for holder in image.holders if holder != (request.node or "demo1"))
        self._images[request.name, request.version] = new = replace(image, holders=left)
        return r.ImageReply(image=new, changed=True)

    async def _copies(self, request: r.ListVmImageCopiesRequest) -> r.ListVmImageCopiesReply:
        copy = r.ImageCopy(images=("tiny-debian:1",), allocated_bytes=1 << 20, since_ms=1)
        node = request.node or "demo1"
        return r.ListVmImageCopiesReply(
            node=node, used_bytes=1 << 20, free_bytes=1 << 30, copies=(copy,)
        )

    async def _transfers(self, _: r.ListImageTransfersRequest) -> r.ImageTransfersReply:
        return r.ImageTransfersReply(transfers=self.transfers[0], silent=("demo3",))

    async def _cancel(self, _: r.CancelImageTransferRequest) -> r.CancelImageTransferReply:
        return r.CancelImageTransferReply(changed=True)

    async def _get_rules(self, _: r.GetImageRulesRequest) -> r.ImageRulesReply:
        return r.ImageRulesReply(rules=self.rules)

    async def _set_rules(self, request: r.SetImageRulesRequest) -> r.ImageRulesReply:
        given = {name: getattr(request.rules, name) for name in request.update_mask}
        before, self.rules = self.rules, replace(self.rules, **given)
        return r.ImageRulesReply(rules=self.rules, changed=self.rules != before)
