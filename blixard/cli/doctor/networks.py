"""Checks the host's prerequisites for VM networks."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from blixard.cli.doctor.facts import Facts, Finding, Level, NetworkFacts
from blixard.cli.doctor.gateway import gateway_findings
from blixard.config.settings import Settings
from blixard.hypervisor.host.redundancy import failed_redundancy_checks
from blixard.hypervisor.networks import bridge_filter, host_links
from blixard.hypervisor.networks.gateway import active_bridges
from blixard.hypervisor.networks.table import colliding_route
from blixard.model.problem import BRIDGE_FIREWALL_CHECK

# The directories in which libvirtd looks for programs. The caller's PATH may lack the sbin ones.
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def network_facts(settings: Settings, interfaces: Path = Path("/sys/class/net")) -> NetworkFacts:
    """Gather the facts for the built-in NAT network and the configured networks."""
    subnet, name = settings.vm.nat_subnet, settings.vm.nat_network
    routes = Path("/proc/net/route").read_text()
    bridges = {name: network.bridge for name, network in settings.networks.items()}
    existing = {bridge for bridge in bridges.values() if (interfaces / bridge / "bridge").is_dir()}
    # Only the cluster state names the bridges of cluster networks, but their guests show them.
    in_use = sorted(existing | {path.name for path in interfaces.glob("*") if _has_guests(path)})
    ignored = settings.node.ignored_checks
    firewall = {} if BRIDGE_FIREWALL_CHECK in ignored else bridge_filter.problems(in_use)
    uplinks = {
        bridge: fault
        for bridge in in_use
        if bridge not in settings.vm.isolated_bridges
        if (fault := _uplink_fault(interfaces / bridge))
    }
    return NetworkFacts(
        dnsmasq=shutil.which("dnsmasq", os.X_OK, _PATH) or "",
        nat_subnet=subnet,
        colliding_route=colliding_route(subnet, name, routes),
        bridges=bridges,
        missing=tuple(name for name, bridge in sorted(bridges.items()) if bridge not in existing),
        gateway=gateway_findings(active_bridges(interfaces)),
        bridge_faults=(firewall or {}) | uplinks,
        is_firewall_unreadable=firewall is None,
        stp_bridges=tuple(bridge for bridge in in_use if host_links.runs_stp(interfaces / bridge)),
        degraded=tuple(
            Finding(check=found.name, level=Level.WARN, message=found.message, remedy=found.remedy)
            for found in failed_redundancy_checks(interfaces.parent.parent)
            if found.name not in ignored
        ),
    )


def _has_guests(bridge: Path) -> bool:
    """Return whether a device is one of the host's own bridges, with a guest and an uplink."""
    ports = () if bridge.name.startswith("bx") else host_links.ports_of(bridge)
    return any(map(host_links.is_guest_port, ports)) and any(map(host_links.is_uplink, ports))


def _uplink_fault(bridge: Path) -> str:
    uplinks = host_links.bridge_uplinks(bridge)
    if not uplinks or host_links.BridgePort.FORWARDING in uplinks.values():
        return ""
    names = ", ".join(port.name for port in uplinks)
    return f"no uplink of the bridge {bridge.name} forwards traffic: check the link of {names}"


def check_networks(facts: Facts) -> Iterator[Finding]:
    """Check the prerequisites of the built-in NAT network, and the configured bridges."""
    if facts.requirements.backend != "libvirt":
        return
    networks, problem, remedy = facts.networks, "", ""
    if not networks.dnsmasq:
        problem, remedy = "dnsmasq is not installed", "apt-get install dnsmasq-base"
    elif networks.colliding_route:
        problem = f"{networks.nat_subnet} overlaps the host's route {networks.colliding_route}"
        remedy = "set vm.nat_subnet to an unused subnet"
    if problem:
        yield Finding(
            check="network-nat",
            level=Level.WARN,
            message=f"{problem}: VMs cannot use network nat",
            remedy=remedy,
        )
    else:
        yield Finding(check="network-nat", level=Level.OK, message=networks.nat_subnet)
    for name, bridge in sorted(networks.bridges.items()):
        if name in networks.missing:
            yield Finding(
                check=f"network-{name}",
                level=Level.WARN,
                message=f"the host has no bridge {bridge}: VMs on {name} cannot start",
                remedy=f"create the bridge, or correct [networks.{name}]",
            )
        elif fault := networks.bridge_faults.get(bridge):
            yield _bridge_finding(f"network-{name}", fault)
        else:
            note = " (cannot read the firewall's rules)" if networks.is_firewall_unreadable else ""
            yield Finding(check=f"network-{name}", level=Level.OK, message=f"bridge {bridge}{note}")
    for bridge, fault in networks.bridge_faults.items():
        if bridge not in networks.bridges.values():
            yield _bridge_finding("networks", fault)
    for bridge in networks.stp_bridges:
        yield Finding(
            check="stp",
            level=Level.WARN,
            message=f"the bridge {bridge} runs STP: a guest that starts or arrives has no network "
            "until its port opens, by default for 30 s",
            remedy=f"put the uplinks of {bridge} into a bond, and then turn STP off",
        )
    # `check_problems` shows the findings that a running daemon has reported.
    reported = " ".join(problem.detail for problem in facts.daemon.problems)
    yield from (finding for finding in networks.degraded if finding.message not in reported)
    yield from networks.gateway


def _bridge_finding(check: str, fault: str) -> Finding:
    cause, _, remedy = fault.partition(": ")
    return Finding(check=check, level=Level.WARN, message=cause, remedy=remedy)
