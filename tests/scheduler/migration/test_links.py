"""Plans, problems and the status of high availability take faulty links into account."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.ha import HaState
from blixard.model.replicated.commands import OLDEST_SERVED_LEVEL, NoteSilence
from blixard.model.replicated.health import LinkFault, LinkRole
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.services.problems.facts import Facts
from blixard.services.problems.links import down
from blixard.state.nodes.links import migration_link_blocker
from tests.reconcile.host.test_link_loop import Site
from tests.scheduler.ha.test_unhealthy_hosts import status
from tests.services.problems.world import World

_ROLES = {"a": LinkRole.PREFERRED, "b": LinkRole.STANDBY, "m": LinkRole.MIGRATION}


def report(site: Site, node: str, *addresses: str, lost_bytes: int = 0, **health: object) -> None:
    faults = tuple(
        LinkFault(address[2:4], address, _ROLES[address[0]], lost_bytes) for address in addresses
    )
    site.report_health(node, link_faults=faults, **health)


def refusal(site: Site, *, force: bool = False) -> str:
    try:
        plan_migration(site.state, MigrationRequest(vm="web", target="n2", force=force))
    except BlixardError as error:
        return error.message
    return ""


@pytest.fixture
def site() -> Site:
    site = Site()
    site.add_pool_vm()
    return site


def test_migration_needs_the_dedicated_link_of_its_target(site: Site) -> None:
    site.report_health("n2", migration_address="m-n2:4")
    report(site, "n1", "a-n2:1")
    assert not refusal(site)
    report(site, "n1", "m-n2:4")
    assert refusal(site).startswith("the link from node n1 to node n2 at m-n2:4 is down")
    assert not refusal(site, force=True)
    assert plan_migration(site.state, MigrationRequest(vm="web")).operation.target == "n3"


def test_migration_can_use_a_standby_link(site: Site) -> None:
    report(site, "n1", "a-n2:1")
    assert not refusal(site)
    report(site, "n1", "a-n2:1", "b-n2:1")
    assert "at a-n2:1 is down" in refusal(site)


def test_only_a_confirmed_loss_of_large_packets_prevents_a_migration(site: Site) -> None:
    report(site, "n1", "a-n2:1", lost_bytes=9000)
    assert "at a-n2:1 drops large packets" in refusal(site)
    assert not migration_link_blocker(replace(site.state, level=OLDEST_SERVED_LEVEL), "n1", "n2")


def test_lossy_link_prevents_no_migration(site: Site) -> None:
    lossy = LinkFault("n2", "b-n2:1", LinkRole.STANDBY, loss_percent=30)
    site.report_health("n1", link_faults=(LinkFault("n2", "a-n2:1", LinkRole.PREFERRED), lossy))
    assert not refusal(site)


def test_one_cable_is_one_problem(site: Site) -> None:
    report(site, "n2", "b-n1:1", "b-n3:1")
    for node in ("n1", "n3"):
        report(site, node, "b-n2:1")
    (problem,) = down(Facts(state=site.state, node="n3", now_ms=site.now_ms))
    assert problem.summary == "the link from node n2 to n1, n3 is down at b-n1, b-n2, b-n3"
    assert "from n1 to the standby address b-n2:1 of n2" in problem.detail


def test_standby_address_of_another_node_is_a_problem(site: Site) -> None:
    members = site.state.members
    wrong = replace(members["n3"], standby_addresses=members["n2"].standby_addresses)
    state = replace(site.state, members=members.insert("n3", wrong))
    assert not list(down(Facts(state=site.state, node="n3", now_ms=site.now_ms)))
    (problem,) = down(Facts(state=state, node="n3", now_ms=site.now_ms))
    assert problem.summary == "nodes n2 and n3 have the same address b-n2:1"


def test_node_that_renews_through_a_peer_is_not_shown_as_dead() -> None:
    world = World()
    world.commit(NoteSilence(node="n1", silent=True))
    world.run(75)
    by_kind = {problem.kind: problem for problem in world.problems()}
    assert by_kind["node_unreachable"].summary == "node n1 is up, but has no link to the leader"
    assert "ha_vm_down" not in by_kind and status(world).state is not HaState.FAILING_OVER
    world.fail("n1")
    world.run(20)
    assert status(world).state is HaState.FAILING_OVER
