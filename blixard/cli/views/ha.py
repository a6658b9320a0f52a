"""Formats the high availability status, and the failover plan for simulated host failures."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.base.tables import pairs, table
from blixard.model.ha import HaMode, HaState, HostLoss, NodeHa, VmHa
from blixard.model.requests import HaPlanReply, HaStatusReply
from blixard.model.syntax.durations import roughly
from blixard.model.vm import Vm

_NO_VMS = " no VM has high availability: see 'blixard vm update --ha restart'\n"


def details(vm: Vm) -> Iterator[tuple[str, str]]:
    """Yield the rows of ``vm show`` for a VM with high availability."""
    if vm.spec.ha is HaMode.NONE:
        return
    limit = f", max loss {vm.spec.allowed_loss_seconds} s" if vm.spec.protect.copies else ""
    yield "ha", f"{vm.spec.ha}{limit}"
    if (status := vm.status.ha) is not None:
        yield "ha state", f"{_state(status)}: {status.message or _outcome(status)}"


def format_status(reply: HaStatusReply) -> str:
    """Format the state of the cluster, a table of nodes and a table of VMs."""
    summary = pairs(
        (
            ("cluster", "armed" if reply.armed else "disarmed"),
            ("voters", str(reply.voters)),
            ("problem", reply.message if reply.armed else ""),
        )
    )
    nodes = table(("NODE", "LEASE", "ARMED VMS", "FENCING"), map(_node_row, reply.nodes))
    rows = [
        (vm.name, vm.node, _state(vm), "yes" if vm.armed else "no", vm.message or _outcome(vm))
        for vm in reply.vms
    ]
    vms = table(("VM", "NODE", "STATE", "ARMED", "DETAILS"), rows) if rows else _NO_VMS
    return f"{summary}\n{nodes}\n{vms}"


def format_plan(reply: HaPlanReply) -> str:
    """Format one row for each VM, and for each host what would happen if it failed."""
    rows = [
        (
            loss.node,
            vm.name,
            vm.target,
            f"{vm.loss_seconds} s" if vm.target else "",
            roughly(vm.failover_seconds) if vm.failover_seconds else "",
            (vm.delay_reason if vm.starts else "stays off") if vm.target else vm.message,
        )
        for loss in reply.losses
        for vm in loss.vms
    ]
    rows += [
        (loss.node, name, "", "", "", "stays down: no high availability")
        for loss in reply.losses
        for name in loss.vms_without_ha
    ]
    rows.sort(key=lambda row: row[0])
    vms = table(("WITHOUT", "VM", "FAILS OVER TO", "LOSES", "TAKES", "NOTE"), rows) if rows else ""
    verdicts = pairs((f"without {loss.node}:", _verdict(loss)) for loss in reply.losses)
    return f"{vms}\n{verdicts}" if vms else verdicts


def describe_ended_wait(reply: HaStatusReply, *, dry_run: bool) -> str:
    """Say where and when each VM of a missing host fails over."""
    if not reply.changed:
        return "the cluster is not waiting for any host"
    failovers = (
        f"{vm.name} to {vm.target} "
        + (f"in {roughly(vm.wait_seconds)}" if vm.wait_seconds else "now")
        for vm in reply.vms
        if vm.state is HaState.FAILING_OVER and vm.target
    )
    return f"{'would end' if dry_run else 'ended'} the wait. Failovers: " + (
        ", ".join(failovers) or "none is possible, see 'blixard cluster ha status'"
    )


def _verdict(loss: HostLoss) -> str:
    if not loss.keeps_quorum:
        return "the cluster has no quorum, so no VM fails over"
    if stranded := [*(vm.name for vm in loss.vms if not vm.target), *loss.vms_without_ha]:
        return f"no failover for {', '.join(stranded)}"
    return "every VM fails over" if loss.vms else "no running VM is affected"


def _node_row(node: NodeHa) -> tuple[str, ...]:
    fencing = f"watchdog, {node.watchdog_seconds} s" if node.watchdog_seconds else "BMC"
    lease = "" if node.lease is None else node.lease.replace("_", " ")
    return node.name, lease, str(node.armed_vms), node.message or fencing


def _state(vm: VmHa) -> str:
    return vm.state.replace("_", " ")


def _outcome(vm: VmHa) -> str:
    return f"would fail over to {vm.target} and lose {vm.loss_seconds} s" if vm.target else ""
