"""Finds the host bridges that have lost their uplink. Every function blocks.

A bridge without an uplink can be intended, so only a bridge that has had a working uplink counts.
That history is on disk, because a NIC usually disappears in a reboot.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import structlog

from blixard.fileio.sync import sync_directory

_log = structlog.get_logger(__name__)

_FORWARDING = "3"  # BR_STATE_FORWARDING in linux/if_bridge.h
_LOCAL_PORT = re.compile(r"bxu\d+|veth.*|v[be]-.*")
"""The ports of VLAN networks and of containers, which do not lead off the host."""


def is_uplink(port: Path) -> bool:
    """Return whether a bridge's port, given as its directory in sysfs, leads off the host."""
    return not ((port / "tun_flags").exists() or _LOCAL_PORT.fullmatch(port.name))


class UplinkMonitor:
    """Keeps an empty file in `directory` for each bridge that has had a working uplink.

    :param isolated: the bridges that need no uplink. Their history is deleted.
    """

    def __init__(
        self,
        directory: Path,
        isolated: Collection[str] = (),
        interfaces: Path = Path("/sys/class/net"),
    ) -> None:
        self._directory, self._isolated, self._interfaces = directory, isolated, interfaces
        self._connected: set[str] = set()
        """Stands in for the files while the data disk is full or has failed."""

    def problem(self, bridge: str) -> str:
        """Return ``CAUSE: REMEDY`` if a bridge has lost its uplink, or else ''."""
        uplinks = self._uplinks(bridge)
        is_connected = any(uplinks.values())
        try:
            self._update_history(bridge, is_connected=is_connected)
        except OSError as error:
            _log.warning("failed to record a bridge's uplink", bridge=bridge, error=str(error))
        if is_connected or bridge not in self._connected:
            return ""
        detail = f" (no traffic passes {', '.join(sorted(uplinks))})" if uplinks else ""
        return (
            f"the bridge {bridge} has lost its uplink{detail}: restore the uplink (only if its "
            f"guests need no other host, add {bridge} to the setting vm.isolated_bridges and "
            "restart blixardd)"
        )

    def tunnel_problem(self, device: str) -> str:
        """Like `problem`, for the interface through which VXLAN packets leave the host."""
        path = self._interfaces / device
        if (path / "bridge").is_dir():
            return self.problem(device)
        with suppress(OSError):  # the device was just deleted
            if (path / "operstate").read_text().strip() in {"down", "lowerlayerdown"}:
                return f"{device}, which carries the VXLAN packets, is down: restore its link"
            # A VLAN device on a bridge stays up as long as the bridge has a guest.
            for lower in path.glob("lower_*/bridge"):
                return self.problem(lower.parent.name.removeprefix("lower_"))
        return ""

    def _update_history(self, bridge: str, *, is_connected: bool) -> None:
        record = self._directory / bridge
        if bridge in self._isolated:
            record.unlink(missing_ok=True)
        elif is_connected or record.exists():
            self._connected.add(bridge)
            if not record.exists():
                self._directory.mkdir(exist_ok=True)
                record.touch()
                sync_directory(self._directory)
                sync_directory(self._directory.parent)

    def _uplinks(self, bridge: str) -> dict[str, bool]:
        """Return whether each uplink forwards frames, which requires a carrier."""
        uplinks = {}
        with suppress(OSError):  # the bridge was just deleted
            for port in (self._interfaces / bridge / "brif").iterdir():
                with suppress(OSError):  # the port was just deleted
                    if is_uplink(self._interfaces / port.name):
                        uplinks[port.name] = (port / "state").read_text().strip() == _FORWARDING
        return uplinks
