"""Finds the host bridges that have lost their uplink. Every function blocks.

A bridge without an uplink can be intended, so only a bridge that has had a working uplink counts.
That history is on disk, because a NIC usually disappears in a reboot. Likewise, a bond without an
LACP partner may pass traffic on one port, so only a bond that has had a partner counts.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import structlog

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.networks.host_links import (
    BridgePort,
    bridge_uplinks,
    has_lacp_partner,
    with_lower_devices,
)

_log = structlog.get_logger(__name__)


class UplinkMonitor:
    """Keeps an empty file in `directory` for each bridge that has had a working uplink.

    A file ``BOND:lacp`` stands for a bond that has had a partner.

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
        """Return ``CAUSE: REMEDY`` if a bridge has lost its uplink, or else ''.

        An uplink that STP is opening is not lost. Its guests only have to wait.
        """
        uplinks = bridge_uplinks(self._interfaces / bridge)
        linked = {port: state for port, state in uplinks.items() if state is not BridgePort.DOWN}
        silent_bonds = {port: self._bond_without_partner(port) for port in linked}
        states = {state for port, state in linked.items() if not silent_bonds[port]}
        if bridge in self._isolated:
            with suppress(OSError):
                (self._directory / bridge).unlink(missing_ok=True)
            return ""
        has_worked = self._has_worked(bridge, works=BridgePort.FORWARDING in states)
        if not has_worked or states & {BridgePort.FORWARDING, BridgePort.OPENING}:
            return ""
        names = ", ".join(port.name for port in uplinks)
        detail = f" (no traffic passes {names})" if names else ""
        if bond := next(filter(None, silent_bonds.values()), ""):
            detail = f" (the bond {bond} has lost its LACP partner)"
        return (
            f"the bridge {bridge} has lost its uplink{detail}: restore the uplink (only if its "
            f"guests need no other host, add {bridge} to the setting vm.isolated_bridges and "
            "restart blixardd)"
        )

    def unavailability(self, bridge: str) -> str:
        """Like `problem`, but a bridge that waits for STP gets no new guests either."""
        if problem := self.problem(bridge):
            return problem
        states = set(bridge_uplinks(self._interfaces / bridge).values())
        is_waiting = BridgePort.OPENING in states and BridgePort.FORWARDING not in states
        if is_waiting and bridge in self._connected:
            return f"STP has not opened the uplink of the bridge {bridge} yet: wait about 30 s"
        return ""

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
        if bond := self._bond_without_partner(path):
            return (
                f"the bond {bond}, which carries the VXLAN packets, has lost its LACP partner: "
                "restore LACP on the switch"
            )
        return ""

    def _bond_without_partner(self, device: Path) -> str:
        """Return the name of a bond that carries the device and has lost its partner, or ''."""
        for lower in with_lower_devices(device):
            works = has_lacp_partner(lower)
            has_worked = works is not None and self._has_worked(f"{lower.name}:lacp", works=works)
            if has_worked and not works:
                return lower.name
        return ""

    def _has_worked(self, name: str, *, works: bool) -> bool:
        """Update the history, and return whether it has an entry with this name."""
        record = self._directory / name
        if works:
            self._connected.add(name)
        try:
            if record.exists():
                self._connected.add(name)
            elif name in self._connected:
                self._directory.mkdir(exist_ok=True)
                record.touch()
                sync_directory(self._directory)
                sync_directory(self._directory.parent)
        except OSError as error:
            _log.warning("failed to record an uplink", device=name, error=str(error))
        return name in self._connected
