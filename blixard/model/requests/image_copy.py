"""Requests and replies for image replicas: placement, listing and transfers.

`on` selects nodes by name, by a label as ``KEY=VALUE``, or with ``*`` for all. `node` is one node's
name; empty means the node that receives the request.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.image import ImageRules
from blixard.model.transfer import Carrier, Priority, TransferPhase


class PrefetchVmImageRequest(Value, frozen=True):
    """`cancel` withdraws the prefetch request. Existing replicas are kept."""

    name: str = ""
    version: str = ""
    on: tuple[str, ...] = ()
    cancel: bool = False


class PinVmImageRequest(Value, frozen=True):
    """`unpin` removes the pins in `on`, or all pins if `on` is empty."""

    name: str = ""
    version: str = ""
    on: tuple[str, ...] = ()
    unpin: bool = False


class ReplicateVmImageRequest(Value, frozen=True):
    """`replicas` is the minimum number of replicas; 0 uses the cluster's image rules."""

    name: str = ""
    version: str = ""
    replicas: int = 0


class DropVmImageCopyRequest(Value, frozen=True):
    """Removes an image's replica from a node."""

    name: str = ""
    version: str = ""
    node: str = ""


class ListVmImageCopiesRequest(Value, frozen=True):
    """`sha256` restricts the list to the replicas with that hash."""

    node: str = ""
    sha256: str = ""


class ImageCopy(Value, frozen=True):
    """An image replica on a node.

    `images` lists the images that have this content, as ``NAME:VERSION``. `reason` explains why the
    node keeps the replica; empty if the replica may be evicted when space is needed.
    """

    sha256: str = ""
    images: tuple[str, ...] = ()
    allocated_bytes: int = 0
    since_ms: int = 0
    damaged: bool = False
    reason: str = ""


class ListVmImageCopiesReply(Value, frozen=True):
    """`free_bytes` is the space that is still available for images."""

    node: str = ""
    used_bytes: int = 0
    free_bytes: int = 0
    copies: tuple[ImageCopy, ...] = ()


class ImageSource(Value, frozen=True):
    """One source node's contribution to a transfer.

    If the node is no longer used as a source, `problem` explains why.
    """

    node: str = ""
    carrier: Carrier = Carrier.LANE
    bytes: int = 0
    bytes_per_second: int = 0
    problem: str = ""


class ImageTransfer(Value, frozen=True):
    """An active or pending transfer of an image to a node. `reason` is why the image is needed.

    `done_bytes` of `total_bytes` are present. Of the present bytes, `reused_bytes` came from other
    images on the node. `wire_bytes` came over the network. `eta_seconds` is 0 if unknown.
    `lacking_bytes` is the disk space that the node lacks; the transfer waits until that space is
    free.
    """

    image: str = ""
    sha256: str = ""
    node: str = ""
    phase: TransferPhase = TransferPhase.WAITING
    priority: Priority = Priority.PREFETCH
    reason: str = ""
    total_bytes: int = 0
    done_bytes: int = 0
    reused_bytes: int = 0
    wire_bytes: int = 0
    bytes_per_second: int = 0
    eta_seconds: int = 0
    started_at_ms: int = 0
    sources: tuple[ImageSource, ...] = ()
    problem: str = ""
    lacking_bytes: int = 0


class ListImageTransfersRequest(Value, frozen=True):
    """Lists the transfers of one image, the transfers to one node, or all transfers."""

    name: str = ""
    version: str = ""
    node: str = ""


class WatchImageTransfersRequest(Value, frozen=True):
    """Filters as in ListImageTransfersRequest. By default, streams until the caller disconnects.

    With `until_done`, the stream ends when no transfer is pending or a transfer fails. The stream
    always ends after `timeout_seconds`, unless that is 0. If the last item still lists transfers,
    those transfers did not complete.
    """

    name: str = ""
    version: str = ""
    node: str = ""
    until_done: bool = False
    timeout_seconds: int = 0


class ImageTransfersReply(Value, frozen=True):
    """`silent` lists the nodes that did not respond. Their transfers are missing from the list."""

    transfers: tuple[ImageTransfer, ...] = ()
    silent: tuple[str, ...] = ()


class CancelImageTransferRequest(Value, frozen=True):
    name: str = ""
    version: str = ""
    node: str = ""


class CancelImageTransferReply(Value, frozen=True):
    """`changed` is true if there was a transfer to cancel."""

    changed: bool = False


class GetImageRulesRequest(Value, frozen=True):
    pass


class SetImageRulesRequest(Value, frozen=True):
    """`update_mask` names the rules to change."""

    rules: ImageRules = ImageRules()
    update_mask: tuple[str, ...] = ()
    expect_revision: int = 0


class ImageRulesReply(Value, frozen=True):
    rules: ImageRules | None = None
    changed: bool = False
    revision: int = 0
