"""Connects a bridge on each lab host to the lab's network, so guests share one segment."""

from __future__ import annotations

from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host

BRIDGE = "br0"
NETWORK = "lan"
_SETTINGS = f'\n[networks.{NETWORK}]\nbridge = "{BRIDGE}"\n'


def make_bridge(host: Host) -> None:
    """Put a host's interface and address on a bridge, and add the bridge to blixardd's settings.

    Idempotent, and persists across reboots.
    """
    if host.path("/etc/systemd/network/05-br0.netdev").exists():
        return
    files = {
        "05-host0.network": f"[Match]\nName=host0\n[Network]\nBridge={BRIDGE}\n",
        "05-br0.network": f"[Match]\nName={BRIDGE}\n[Network]\nAddress={host.address}/24\n",
        "05-br0.netdev": f"[NetDev]\nName={BRIDGE}\nKind=bridge\n[Bridge]\nForwardDelaySec=0\n",
    }
    for name, text in files.items():
        host.path(f"/etc/systemd/network/{name}").write_text(text)
    host.run("networkctl", "reload")
    host.run("networkctl", "reconfigure", "host0")
    wait_until(lambda: _has_address(host), f"{host.name} has its address on {BRIDGE}")
    with host.path("/etc/blixard/blixard.toml").open("a") as settings:
        settings.write(_SETTINGS)
    host.run("systemctl", "restart", "blixardd")


def _has_address(host: Host) -> bool:
    return host.address in host.run("ip", "-4", "-o", "address", "show", "dev", BRIDGE, check=False)
