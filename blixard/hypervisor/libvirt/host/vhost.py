"""Reads the features of the host kernel's vhost-net. Blocks."""

from __future__ import annotations

import fcntl
import sys
from pathlib import Path

_DEVICE = Path("/dev/vhost-net")
_VHOST_GET_FEATURES = 0x8008AF00


def kernel_features() -> int:
    """Return the bit mask of the features of this host's vhost-net; 0 without that driver."""
    try:
        with _DEVICE.open("rb", buffering=0) as device:
            return int.from_bytes(fcntl.ioctl(device, _VHOST_GET_FEATURES, bytes(8)), sys.byteorder)
    except OSError:
        return 0
