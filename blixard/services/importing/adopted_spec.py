"""Derives the spec of an adopted VM from the original VM and the request."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.foreign_vms import conversion
from blixard.foreign_vms.machine import Machine
from blixard.model import requests as r
from blixard.model.vm import VmSpec
from blixard.scheduler.vm import identity
from blixard.scheduler.vm.update import given_fields
from blixard.services.base.context import CallContext
from blixard.services.importing.vlans import with_vlan_networks


def spec_of_machine(ctx: CallContext, machine: Machine, name: str) -> VmSpec:
    """Return the closest spec that this cluster can give the original VM."""
    state = ctx.node_ctx.state
    spec = conversion.spec_for(machine, name, state.macs)
    return with_vlan_networks(ctx, machine, identity.without_used_smbios(state, spec))


def spec_with_overrides(machine: Machine, domain_spec: VmSpec, request: r.AdoptVmRequest) -> VmSpec:
    """Return the domain's spec with the caller's overrides.

    Disks in the request are added to the domain's disks, and do not replace them.
    """
    given = given_fields(request.spec, request.update_mask)
    spec = conversion.with_overrides(
        domain_spec, {name: getattr(request.spec, name) for name in given - {"disks"}}
    )
    disks = spec.disks + (request.spec.disks if "disks" in given else ())
    networks = request.networks
    if "nics" not in given:
        networks = conversion.connected_networks(machine, networks)
    return replace(spec, disks=disks, nics=conversion.assign_networks(spec.nics, networks))
