"""Adds warnings about likely guest misconfiguration to replies that create or change a VM.

These problems are not errors, because the configuration may still be right. For example, a guest
might read its user-data with a program other than cloud-init, and two VMs with the same address
might never run at the same time. Only new user-data that no guest can read is refused.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.cloud_init import network, other_formats, user_data
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.vm import NAT_NETWORK, USER_NETWORK, DesiredState, NicSpec, Vm, VmSpec
from blixard.services.base.context import CallContext
from blixard.state.cluster import ClusterState

Reply = TypeVar("Reply", r.VmReply, r.ApplyVmReply)
ADDRESSES_SHOWN = 5


class SubjectVm(NamedTuple):
    """The VM that a call refers to. `uuid` and `node` are empty if not yet known."""

    uuid: str
    node: str
    networks: frozenset[str]
    network_config: str


def with_guest_warnings(
    handle: Callable[[CallContext, Any], Awaitable[Reply]],
) -> Callable[[CallContext, Any], Awaitable[Reply]]:
    """Wrap a unary handler so that its reply includes the warnings."""

    async def wrapper(ctx: CallContext, request: Any) -> Reply:
        if getattr(request, "state", None) is DesiredState.ABSENT:
            return await handle(ctx, request)
        await _refuse_new_butane(ctx, request)
        reply = await handle(ctx, request)
        guest_warnings = await _guest_warnings(ctx.node_ctx.state, request, reply.vm)
        if not guest_warnings:
            return reply
        warnings: tuple[str, ...] = reply.warnings + guest_warnings
        return replace(reply, warnings=warnings)

    return wrapper


def with_guest_warnings_on_last_item(
    handle: Callable[[CallContext, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]],
) -> Callable[[CallContext, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]]:
    """Wrap the AdoptVm handler so that its last item includes the warnings."""

    async def wrapper(
        ctx: CallContext, request: r.AdoptVmRequest
    ) -> AsyncGenerator[r.AdoptProgress, None]:
        await _refuse_new_butane(ctx, request)
        items = handle(ctx, request)
        assert isinstance(items, AsyncGenerator)
        async with aclosing(items):
            async for item in items:
                if item.vm is None:
                    yield item
                    continue
                guest_warnings = await _guest_warnings(ctx.node_ctx.state, request, item.vm)
                yield replace(item, warnings=item.warnings + guest_warnings)

    return wrapper


async def _refuse_new_butane(ctx: CallContext, request: Any) -> None:
    """Refuse Butane, unless the VM already has this text: its playbook must keep working."""
    spec, mask = getattr(request, "spec", VmSpec()), getattr(request, "update_mask", ())
    if not spec.user_data or (mask and "user_data" not in mask):
        return
    state = ctx.node_ctx.state
    vm = state.vm(spec.name) or state.vm(getattr(request, "new_name", ""))
    if vm and vm.user_data_fingerprint == ctx.node_ctx.secrets.fingerprint(spec.user_data):
        return
    if await compute(other_formats.is_butane, spec.user_data):
        raise invalid("spec.user_data", other_formats.BUTANE_PROBLEM)


async def _guest_warnings(state: ClusterState, request: Any, vm: Vm | None) -> tuple[str, ...]:
    spec = getattr(request, "spec", VmSpec())
    subject = _subject_vm(state, request, spec, vm)
    if spec.user_data or spec.network_config or subject.network_config:
        return await compute(_collect_warnings, state, request, spec, subject)
    # There is no text to parse, so the checks take less time than starting a thread would.
    return _collect_warnings(state, request, spec, subject)


def _collect_warnings(
    state: ClusterState, request: Any, spec: VmSpec, subject: SubjectVm
) -> tuple[str, ...]:
    given = getattr(request, "update_mask", ()) or ("user_data", "network_config", "nics")
    warnings = []
    if spec.user_data and "user_data" in given:
        warnings += [f"user_data, {problem}" for problem in user_data.problems(spec.user_data)]
    if spec.network_config and "network_config" in given:
        warnings += [
            f"network_config, {problem}" for problem in network.problems(spec.network_config)
        ]
    warnings += [
        f"{fwd.listener} is open to anyone who can reach the VM's host if "
        "vm.forward_beyond_loopback is true on that node: only the guest protects this port"
        for nic in (spec.nics if "nics" in given else ())
        for fwd in nic.forwards or ()
        if not fwd.is_local
    ]
    return (*warnings, *_duplicate_address_warnings(state, subject))


def _subject_vm(state: ClusterState, request: Any, spec: VmSpec, vm: Vm | None) -> SubjectVm:
    if vm is not None:
        return SubjectVm(vm.uuid, vm.node, _shared_networks(vm.spec.nics), vm.spec.network_config)
    source = state.vm(getattr(request, "clone_of", "") or "")
    nics = spec.nics or (source.spec.nics if source else (NicSpec(),))
    text = spec.network_config or (source.spec.network_config if source else "")
    return SubjectVm("", "" if source is None else source.node, _shared_networks(nics), text)


async def address_conflict_warnings(state: ClusterState, vm: Vm | None) -> tuple[str, ...]:
    """Return the warnings about addresses in a VM's network configuration that other VMs use."""
    if vm is None or not vm.spec.network_config:
        return ()
    subject = _subject_vm(state, None, vm.spec, vm)
    return await compute(lambda: tuple(_duplicate_address_warnings(state, subject)))


def _shared_networks(nics: tuple[NicSpec, ...]) -> frozenset[str]:
    """Return the NICs' networks that can be shared with other VMs."""
    return frozenset(nic.network for nic in nics) - {USER_NETWORK}


def _duplicate_address_warnings(state: ClusterState, subject: SubjectVm) -> Iterator[str]:
    """Yield a warning for each VM that uses the same static address on a shared network."""
    addresses = (
        network.static_addresses(subject.network_config) if subject.networks else frozenset()
    )
    for other in state.vms_sorted() if addresses else ():
        common = subject.networks & _shared_networks(other.spec.nics)
        if other.node != subject.node:
            common -= {NAT_NETWORK}  # each node has a separate NAT network
        if other.uuid == subject.uuid or not common:
            continue
        if duplicates := sorted(addresses & network.static_addresses(other.spec.network_config)):
            yield (
                f"network_config: VM {other.name} also uses "
                f"{', '.join(duplicates[:ADDRESSES_SHOWN])} on network {min(common)}: give this "
                "VM a different address to avoid an address conflict"
            )
