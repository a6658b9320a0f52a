"""Defines the address that a guest gets on QEMU's user-mode network."""

from __future__ import annotations

# QEMU, "Network emulation", user mode: the built-in DHCP server assigns addresses from 10.0.2.15.
# Each guest has a private network, so a guest with one NIC gets this address. A guest that ignores
# DHCP may have another address, but is unreachable from outside either way.
USER_NETWORK_ADDRESS = "10.0.2.15"
