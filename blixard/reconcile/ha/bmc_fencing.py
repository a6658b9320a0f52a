"""Expires a node's lease early, once the node's BMC confirms that the host is off.

The leader asks the BMC when the node stops renewing its lease. If the BMC does not respond, refuses
a command, or has not been verified to belong to that host, the lease can expire only by its normal
timeout. That is not enough for a VM that needs power fencing, so the leader then keeps asking.

Before the leader cuts a host's power, it *bans* the node: the cluster then refuses the node's
renewals.
"""

from __future__ import annotations

import asyncio

import structlog

from blixard.bmc import controller, fence_agents
from blixard.bmc.login import Login
from blixard.model.errors import BlixardError
from blixard.model.ha import FencedBy, LeaseState
from blixard.model.replicated.bmc import BmcRecord
from blixard.model.replicated.ha import BanRenewals, ExpireLease, LiftBan
from blixard.reconcile.ha.bmc_ports import BmcPorts
from blixard.scheduler.ha.expiry import BmcQuery

_log = structlog.get_logger(__name__)

POWER_OFF_RETRY_SECONDS = 30.0
"""The pause after a failed attempt to cut the power. The node can renew its lease meanwhile."""


async def ask_bmc(ports: BmcPorts, query: BmcQuery) -> None:
    """On the leader: query a node's BMC. This can take minutes, so use a separate task.

    :raises BlixardError: if a ban cannot be lifted. The next query tries again.
    """
    bmc = ports.state().bmcs.get(query.node)
    if bmc is not None and bmc.is_verified:
        try:
            ports.on_query(await _fence(ports, bmc, query))
        except BlixardError as error:
            _log.warning("BMC did not confirm fencing", node=query.node, error=str(error))
            ports.on_query("failed")
    # This also lifts a ban that an earlier leader has left behind.
    lease = ports.state().leases.get(query.node)
    if lease is not None and lease.state is LeaseState.BANNED:
        await ports.propose(LiftBan(node=query.node, renewal=lease.renewal))
        await asyncio.sleep(POWER_OFF_RETRY_SECONDS)


async def _fence(ports: BmcPorts, bmc: BmcRecord, query: BmcQuery) -> str:
    """Expire the lease if the host is off or can be powered off. Return the metric's label."""
    login, result = ports.login(bmc), "off"
    if not await controller.is_off(login, bmc.hardware_id):
        # An answer can take a while, during which an operator may have withdrawn the permission.
        current = ports.state().bmcs.get(query.node)
        is_allowed = current and current.revision == bmc.revision and current.may_power_off
        if not (query.may_power_off and is_allowed):
            return "on"
        ban = await ports.propose(BanRenewals(node=query.node, renewal=query.renewal))
        if ban.code is not None:
            return "on"
        _log.warning("cutting the power of a host that has lost its lease", node=query.node)
        await _power_off(login, bmc.hardware_id)
        result = "powered_off"
    _log.warning("BMC confirmed that a host is off", node=query.node)
    # `query.renewal` identifies the node's newest renewal before the BMC was asked. If the host has
    # booted and renewed its lease since then, the value no longer matches, and the expiry is
    # refused.
    await ports.propose(ExpireLease(node=query.node, renewal=query.renewal, fenced_by=FencedBy.BMC))
    return result


async def _power_off(login: Login, hardware_id: str) -> None:
    """Cut the power.

    Success depends only on the power state that is read afterwards, and not on the BMC's reply to
    the command.
    """
    failure = login.error("the host is still on after the command to power it off")
    try:
        await fence_agents.power_off(login)
    except BlixardError as error:
        failure = error  # Some BMCs refuse the command for a host that has just gone off.
    if not await controller.is_off(login, hardware_id):
        raise failure
