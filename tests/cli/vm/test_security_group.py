"""``blixard security-group``, and the option --security-group of VMs."""

from __future__ import annotations

from tests.cli.conftest import Run
from tests.support.api_node import ApiNode


async def test_groups_are_created_changed_and_deleted(run: Run, cluster: ApiNode) -> None:
    rule = "protocol=tcp,ports=5432,label=role=web"
    assert (await run("security-group", "create", "db", "--ingress", rule)).out == "db is created\n"
    assert rule in (await run("security-group", "show", "db")).out
    update = ("security-group", "update", "db", "--ingress", "", "--egress", "address=10.0.0.0/8")
    assert [(await run(*update)).out for _ in range(2)] == ["db is updated\n", "db is unchanged\n"]
    listed = (await run("security-group", "list")).out.splitlines()[1].split()
    assert listed[:5] == ["db", "default", "0", "1", "0"]
    for wrong in ("address=", "port=22", "tcp", "group=", "description=SSH"):
        assert (await run("security-group", "update", "db", "--ingress", wrong)).code == 2
    typo = await run("security-group", "update", "typo", "--description", "x")
    assert "no security group typo" in typo.err
    assert (await run("security-group", "delete", "db", "--yes")).code == 0
    assert not cluster.node.state.security_groups


async def test_a_vm_joins_and_leaves_groups(run: Run, cluster: ApiNode) -> None:
    await run("security-group", "create", "db")
    await cluster.node.upload(b"boot" * 1024, name="base")
    options = ("--image", "base", "--nic", "network=nat", "--security-group", "db")
    assert (await run("vm", "create", "db1", *options)).code == 0
    assert "security groups" in (await run("vm", "show", "db1")).out
    await run("vm", "update", "db1", "--security-group", "")
    assert cluster.node.vm("db1").spec.security_groups == ()


async def test_a_rule_is_shown_as_it_is_typed(run: Run, cluster: ApiNode) -> None:
    rule = r'protocol=vrrp,group=typo,description="a \"b\",ports=1"'
    options = ("--ingress", rule, "--allowed-address", "10.0.0.9")
    created = await run("security-group", "create", "lb", *options)
    assert created.err.count("has no security group typo") == 1
    shown = (await run("security-group", "show", "lb")).out
    assert rule in shown and "10.0.0.9/32" in shown
    await run("security-group", "update", "lb", "--allowed-address", "")
    assert not cluster.node.state.security_groups["lb"].spec.allowed_addresses


async def test_single_rules_and_labels_are_edited(run: Run, cluster: ApiNode) -> None:
    await run("security-group", "create", "db", "--ingress", "protocol=tcp,ports=22,443")
    edits = ("--add-ingress", "protocol=udp,ports=53", "--remove-ingress", "protocol=tcp,ports=ssh")
    await run("security-group", "update", "db", *edits)
    rules = cluster.node.state.security_groups["db"].spec.ingress
    assert [rule.ports for rule in rules] == ["443", "53"]
    assert (await run("security-group", "update", "db", "--add-ingress", "")).code == 2

    await cluster.node.upload(b"boot" * 1024, name="base")
    await run("vm", "create", "db1", "--image", "base", "--labels", "env=prod,trial=1")
    await run("vm", "update", "db1", "--add-label", "owner=dba", "--remove-label", "trial")
    assert cluster.node.vm("db1").spec.labels == {"env": "prod", "owner": "dba"}
