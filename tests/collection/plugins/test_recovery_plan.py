"""The decisions of the playbook recover. test_host_failures.py carries its plans out."""

from __future__ import annotations

from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.plugin_utils._recovery import (
    newest_log,
    plan_recovery,
    with_vms,
)

IDS = {"n1": 1, "n2": 2, "n3": 3}
Found = dict[str, Any]


def stopped(name: str, log: str = "intact", *, incarnation: int = 1, version: int = 9) -> Found:
    data = {
        "cluster_id": "ours",
        "members": dict.fromkeys(IDS, "voter"),
        "recovered": ["VM db"],
        "obstacle": "",
        "version": {"incarnation": 1, "log_index": version},
        "losses": ["API tokens"],
    }
    report = {"condition": log, "error": "", "member_id": IDS[name], "incarnation": incarnation}
    found = {"host": name, "is_reachable": True}
    return found | {"report": {"node": name, "log": report, "data": data}}


def running(
    name: str, *ready: str, problems: tuple[Found, ...] = (), incarnation: int = 1
) -> Found:
    """Return a host that has a quorum and leads if `ready` names other nodes."""
    members = [
        {"name": node, "id": member_id, "role": "voter", "state": "unreachable"}
        | ({"state": "ready"} if node in {name, *ready} else {})
        for node, member_id in IDS.items()
    ]
    cluster = {"cluster_id": "ours", "leader": name, "nodes": members} if ready else {}
    status = {"cluster": cluster, "members": members, "problems": list(problems)}
    return stopped(name, incarnation=incarnation) | {"status": status}


def reinstalled(name: str) -> Found:
    return {"host": name, "is_reachable": True, "node": name, "can_install": True}


def unreachable(name: str) -> Found:
    return {"host": name, "is_reachable": False, "error": "timed out"}


def vm(name: str, **fields: object) -> Found:
    defaults = {"node": "n3", "is_lost": False, "uses_data_directory": False, "loss": "loses a day"}
    return {"name": name, "local_pools": {}, "shared_pools": []} | defaults | fields


QUORUM = [running("n1", "n2"), running("n2", "n1")]


def test_a_healthy_cluster_needs_no_step() -> None:
    plan = plan_recovery([running(name, *IDS) for name in IDS])
    assert not (plan["steps"] or plan["obstacles"] or plan["left_alone"])


def test_an_unreachable_host_is_left_alone_until_it_is_named() -> None:
    hosts = [*QUORUM, unreachable("n3")]
    plan = plan_recovery(hosts)
    assert not (plan["steps"] or plan["lost_nodes"]) and "Node n3" in plan["left_alone"][0]
    plan = plan_recovery(hosts, ["n3"])
    assert plan["lost_nodes"] == ["n3"] and not (plan["obstacles"] or plan["left_alone"])


@pytest.mark.parametrize(
    ("first", "second", "method"),
    [
        (running("n1"), stopped("n2", "missing"), "recover"),
        (stopped("n1", "missing"), stopped("n2", "unusable"), "rebuild"),
    ],
)
def test_no_cluster_is_formed_without_an_unreachable_host(
    first: Found, second: Found, method: str
) -> None:
    hosts = [first, second, unreachable("n3")]
    (obstacle,) = plan_recovery(hosts)["obstacles"]
    assert "n3 does not respond" in obstacle
    assert plan_recovery(hosts[:2])["obstacles"] == [obstacle], "n3 is not in the inventory"
    assert "n4 does not" in plan_recovery([*hosts, unreachable("n4")], ["n3"])["obstacles"][0]
    plan = plan_recovery(hosts, ["n3"])
    assert (plan["method"], plan["obstacles"]) == (method, [])
    assert not any(join["replaces"] for join in plan["joins"])


@pytest.mark.parametrize(
    ("hosts", "lost", "obstacle"),
    [
        ([*QUORUM, stopped("n3")], ["n3"], "n3 responds"),
        ([running("n1", "n2", "n3"), unreachable("n3")], ["n3"], "still responds to the leader"),
        ([running("n1", "n2", "n3"), reinstalled("n3")], [], "still responds to the leader"),
        ([*QUORUM, unreachable("n3")], ["n33"], "not a node"),
        ([*QUORUM, reinstalled("n3") | {"can_install": False}], [], "blixard_deb"),
        ([*QUORUM, stopped("n3") | {"error": "permission denied"}], [], "cannot be examined"),
        ([*QUORUM, stopped("n2") | {"host": "twin"}], [], "Several hosts have the node name n2"),
        ([*QUORUM, running("n3", "n1", incarnation=7)], [], "runs twice"),
        ([running(name) for name in IDS], [], "Repair the network"),
        ([unreachable(name) for name in IDS], [], "No host is reachable"),
        ([reinstalled("n1")], [], "No reachable host has data"),
    ],
)
def test_contradictions_stop_the_plan(hosts: list[Found], lost: list[str], obstacle: str) -> None:
    assert obstacle in " ".join(plan_recovery(hosts, lost)["obstacles"])


def test_a_host_of_another_cluster_is_never_joined() -> None:
    foreign = stopped("n3")
    foreign["report"]["data"]["cluster_id"] = "theirs"
    assert "different clusters" in plan_recovery([*QUORUM, foreign])["obstacles"][0]


def test_a_log_without_its_keys_is_not_taken_for_a_new_host() -> None:
    host = stopped("n3")
    del host["report"]["data"]
    plan = plan_recovery([*QUORUM, host])
    assert not plan["joins"] and "no directory pki" in plan["obstacles"][0]


def test_a_paused_cluster_does_not_restore_the_vms_of_an_unreachable_host() -> None:
    leader = running("n1", "n2", problems=({"kind": "restore_pause"},))
    hosts = [leader, running("n2", "n1"), unreachable("n3")]
    assert not plan_recovery(hosts)["restores_all_vms"]
    assert plan_recovery(hosts, ["n3"])["restores_all_vms"]


def test_stopped_daemons_with_a_majority_are_only_started() -> None:
    plan = plan_recovery([running("n1"), stopped("n2"), unreachable("n3")])
    assert (plan["method"], plan["start"], plan["joins"], plan["obstacles"]) == ("", ["n2"], [], [])


@pytest.mark.parametrize(
    ("host", "rejoins", "discards", "installs"),
    [
        (stopped("n3", "missing"), True, [], []),
        (stopped("n3", "unusable"), True, ["n3"], []),
        (reinstalled("n3"), False, [], ["n3"]),
    ],
)
def test_a_host_without_its_log_replaces_its_member(
    host: Found, rejoins: bool, discards: list[str], installs: list[str]
) -> None:
    plan = plan_recovery([host, *QUORUM])
    join = {"host": "n3", "node": "n3", "role": "voter", "replaces": True, "rejoins": rejoins}
    assert (plan["method"], plan["seed"], plan["joins"]) == ("", "n1", [join])
    assert (plan["discard_log"], plan["install"], plan["obstacles"]) == (discards, installs, [])


def test_a_state_backup_is_used_only_if_no_log_has_survived() -> None:
    hosts = [stopped("n1", "missing"), stopped("n2", "missing", version=10), reinstalled("n3")]
    plan = plan_recovery(hosts, has_state_backup=True)
    assert (plan["method"], plan["seed"], plan["restores_all_vms"]) == ("restore", "n2", True)
    assert [(join["host"], join["rejoins"]) for join in plan["joins"]] == [
        ("n1", True),
        ("n3", False),
    ]
    assert plan_recovery([stopped("n1"), *hosts[1:]], has_state_backup=True)["method"] == "recover"


def test_new_hosts_prefer_a_state_backup_to_an_import() -> None:
    hosts = [reinstalled("n1"), reinstalled("n2")]
    assert plan_recovery(hosts, pools=["fast"])["method"] == "import"
    assert plan_recovery(hosts, has_state_backup=True, pools=["fast"])["method"] == "site"
    assert plan_recovery([*hosts, unreachable("n3")], has_state_backup=True)["obstacles"]


def test_the_newest_log_has_the_highest_term_and_must_be_readable() -> None:
    logs = {
        "n1": {"incarnation": 1, "term": 4, "index": 900, "error": ""},
        "n2": {"incarnation": 1, "term": 10, "index": 80, "error": ""},
    }
    assert newest_log(logs) == "n2"
    with pytest.raises(ValueError, match="n3 may be the newest"):
        newest_log(logs | {"n3": {"incarnation": 1, "term": 0, "index": 0, "error": "locked"}})


def test_a_missing_pool_is_not_taken_for_an_empty_drive() -> None:
    hosts = [*QUORUM, reinstalled("n3")]
    vms = [vm("db", local_pools={"fast": "/mnt/fast"}), vm("web", uses_data_directory=True)]
    mounted = with_vms(plan_recovery(hosts), vms, {"n3": ["/mnt/fast"]})
    assert (mounted["losses"], mounted["obstacles"]) == (["VM web loses a day."], [])
    assert "Mount the pool's drive" in with_vms(plan_recovery(hosts), vms, {})["obstacles"][0]
    replaced = with_vms(plan_recovery(hosts, replaced_drives=["n3:fast"]), vms, {})
    assert (len(replaced["losses"]), replaced["obstacles"]) == (2, [])


def test_the_id_changes_with_the_steps_and_the_affected_vms() -> None:
    plan = plan_recovery([*QUORUM, unreachable("n3")], ["n3"])
    first = with_vms(plan, [vm("db", is_lost=True)], {})["id"]
    assert with_vms(plan, [vm("db", is_lost=True, loss="loses an hour")], {})["id"] == first
    assert with_vms(plan, [vm("web", is_lost=True)], {})["id"] != first
    other = plan_recovery([*QUORUM, reinstalled("n3")])
    assert with_vms(other, [vm("db", is_lost=True)], {})["id"] != first
