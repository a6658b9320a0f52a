"""The virtio features of a network interface that depend on the host kernel's vhost-net."""

from __future__ import annotations

KERNEL_FEATURES = {
    "VIRTIO_NET_F_MRG_RXBUF": 1 << 15,
    "VIRTIO_RING_F_INDIRECT_DESC": 1 << 28,
    "VIRTIO_RING_F_EVENT_IDX": 1 << 29,
    "VIRTIO_F_RING_PACKED": 1 << 34,
    "VIRTIO_F_IN_ORDER": 1 << 35,
    "VIRTIO_F_NOTIFICATION_DATA": 1 << 38,
    "VIRTIO_F_RING_RESET": 1 << 40,
}
"""The features that QEMU offers to a guest only if vhost-net has them, with their bit masks."""

QEMU_WITHOUT_RING_RESET = ("-global", "virtio-net-device.queue_reset=off")
"""QEMU's arguments that hide VIRTIO_F_RING_RESET. libvirt has no attribute for the feature."""


def feature_names(mask: int) -> list[str]:
    """Return the names of the `KERNEL_FEATURES` in a bit mask."""
    return [name for name, bit in KERNEL_FEATURES.items() if mask & bit]
