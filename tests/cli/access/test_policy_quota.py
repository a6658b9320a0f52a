"""``blixard policy``, ``quota`` and ``--tenant``, against a node that enforces authorization."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.transport.http.server import HttpServer
from tests.cli.conftest import Run
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.unix import short_directory

pytestmark = pytest.mark.usefixtures("silent_node")


@pytest.fixture
async def endpoint(tmp_path: Path) -> AsyncIterator[str]:
    """A real node with the image tiny:1."""
    node = InProcessNode(tmp_path)
    await node.start()
    await node.upload(b"boot" * 1024)
    server = HttpServer(node.pipeline)
    with short_directory() as folder:
        await server.listen_unix(folder / "api.sock")
        yield f"unix://{folder}/api.sock"
        await server.close(grace_seconds=0.0)
    await node.stop()


async def test_policies_are_set_listed_and_deleted(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "night.cedar"
    file.write_text('forbid (principal == Caller::"token:x", action, resource);\n')
    assert (await run("policy", "check", str(file))).out == "valid: 1 policy\n"
    assert (await run("policy", "set", "night", str(file))).out == "policy night is set\n"
    assert (await run("policy", "set", "night", str(file))).out == "policy night is unchanged\n"
    listed = (await run("policy", "list")).out
    assert "// tenants: built in\nforbid" in listed
    assert listed.endswith(f"// night: custom\n{file.read_text()}")
    assert (await run("policy", "delete", "night", "--yes")).out == "policy night is deleted\n"
    assert "night" not in (await run("policy", "list", "-q")).out.split()


async def test_invalid_policy_is_rejected(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "bad.cedar"
    file.write_text("permit (principal, action, resource) when { resource.colour == 1 };")
    for command in (("check",), ("set", "bad")):
        result = await run("policy", *command, str(file))
        assert result.code != 0
        assert "`colour`" in result.err


async def test_policy_that_matches_no_caller_causes_a_warning(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "lab.cedar"
    file.write_text('forbid (principal == Caller::"lab-ops", action, resource);')
    for command in (("check",), ("set", "lab")):
        result = await run("policy", *command, str(file))
        assert result.code == 0
        assert 'warning: line 1, column 22: Caller::"lab-ops" matches no caller' in result.err


async def test_quotas_are_set_field_by_field(run: Run) -> None:
    assert (await run("quota", "set", "acme", "--vms", "1", "--disk", "2TiB")).code == 0
    assert (
        await run("quota", "set", "acme", "--memory", "4GiB")
    ).out == "the quota of acme is set\n"
    create = ("vm", "create", "a", "--image", "tiny:1", "--tenant", "acme", "--no-start")
    assert (await run(*create, "--memory", "1GiB", "--disk", "1GiB")).code == 0
    shown = (await run("quota", "get", "acme")).out.splitlines()[1]
    assert re.split(r"\s{2,}", shown.strip()) == [
        *("acme", "1 of 1", "1", "1 GiB of 4 GiB", "1 GiB of 2 TiB", "0")
    ]
    result = await run("vm", "create", "b", "--image", "tiny:1", "--tenant", "acme")
    assert "quota vms of tenant acme is 1: 1 used, 1 more requested" in result.err
    assert (await run("quota", "list", "-q")).out == "acme\ndefault\n"
    assert (await run("quota", "remove", "acme")).out == "the quota of acme is removed\n"
    assert (await run("quota", "set", "acme")).code == 2


async def test_lists_are_filtered_by_tenant(run: Run) -> None:
    await run("volume", "create", "data", "--size", "1MiB", "--tenant", "acme")
    await run("volume", "create", "more", "--size", "1MiB")
    assert (await run("volume", "list", "--tenant", "acme", "-q")).out == "data\n"
    shown = json.loads((await run("volume", "show", "data", "-o", "json")).out)
    assert shown["tenant"] == "acme"
    assert (await run("image", "list", "--tenant", "acme", "-q")).out == ""
    token = await run("token", "create", "--name", "ci", "--role", "viewer", "--tenant", "acme")
    assert token.out.startswith("blx_")
    assert (await run("token", "list")).out.rstrip().endswith("acme")


async def test_audit_log_is_listed_and_filtered(run: Run) -> None:
    create = ("vm", "create", "web1", "--image", "tiny:1", "--tenant", "acme", "--no-start")
    await run(*create)
    await run("vm", "rename", "web1", "shop")
    await run("vm", "delete", "shop", "--yes")
    found = (await run("audit", "list", "--vm", "shop", "--tenant", "acme")).out
    assert re.search(r"CreateVm +vm/web1 +created +ok", found)
    assert re.search(r"DeleteVm +vm/shop +deleted +ok", found)
    assert "created" not in (await run("audit", "list", "--method", "DeleteVm")).out
    assert (await run("audit", "list", "--result", "refused", "-q")).out == ""
    assert (await run("audit", "list", "--who", "nobody", "--until", "1h", "-q")).out == ""


async def test_history_and_the_newest_audit_records_are_listed_oldest_first(run: Run) -> None:
    await run("vm", "create", "web1", "--image", "tiny:1", "--no-start")
    await run("vm", "rename", "web1", "shop")
    for words in (("vm", "history", "shop"), ("audit", "list", "--vm", "shop", "--last", "2")):
        assert re.findall(r"VmService/(\w+)", (await run(*words)).out) == ["CreateVm", "RenameVm"]
    assert re.findall(
        r"VmService/(\w+)", (await run("vm", "history", "shop", "--last", "1")).out
    ) == ["RenameVm"]


async def test_whoami_shows_the_identity_and_the_actions_on_a_vm(run: Run) -> None:
    assert re.search(r"role +admin\n tenants +all\n expires +never", (await run("whoami")).out)
    await run("vm", "create", "web1", "--image", "tiny:1", "--no-start")
    assert re.search(r"VmService/DeleteVm +yes", (await run("whoami", "--vm", "web1")).out)


async def test_suspicious_token_options_cause_warnings(run: Run) -> None:
    create = ("token", "create", "--role", "viewer", "--name")
    result = await run(*create, "a", "--ttl", "0")
    assert (result.code, result.out[:4]) == (0, "blx_")
    assert "--ttl 0 is the same as no --ttl" in result.err
    result = await run(*create, "b", "--ttl", "1h", "--tenant", "acmee")
    assert "warning: tenant acmee is new, and has no quota" in result.err
    assert "--ttl 0" not in result.err


async def test_vm_is_transferred_to_another_tenant(run: Run) -> None:
    create = ("vm", "create", "a", "--image", "tiny:1", "--tenant", "lab", "--no-start")
    assert (await run(*create)).code == 0
    moved = await run("vm", "update", "a", "--tenant", "acme")
    assert (moved.code, moved.out) == (0, "a is transferred to tenant acme\n")
    assert "warning: tenant acme is new" in moved.err
    assert (await run("vm", "update", "a", "--tenant", "acme")).out == "a is unchanged\n"
    both = await run("vm", "update", "a", "--tenant", "lab", "--vcpus", "2")
    assert both.out.endswith("a is changed, and transferred to tenant lab\n")


async def test_delegated_token_requires_a_tenant(run: Run) -> None:
    create = ("token", "create", "--name", "lead", "--role", "admin", "--delegated")
    assert "applies only to a token with tenants" in (await run(*create)).err
    assert (await run(*create, "--tenant", "acme")).code == 0
    listed = (await run("token", "list")).out.splitlines()[1]
    assert ("admin (delegated)" in listed, listed.split()[-1]) == (True, "acme")
