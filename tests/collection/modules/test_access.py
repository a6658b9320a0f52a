"""blixard_token, blixard_policy and blixard_quota."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from tests.collection.modules.conftest import SMALL, Task, result_of
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess


@pytest.fixture
def remote(task: Task, daemon: DaemonProcess) -> Task:
    return partial(task, endpoint=daemon.https_endpoint, ca_file=daemon.ca_file)


def test_a_token_works_until_it_is_replaced_or_revoked(task: Task, remote: Task) -> None:
    token = partial(task, "token", name="ci")
    first = token(role="viewer", tenants=["acme"], ttl="2h")
    assert first["token"]["expires_at_ms"] - first["token"]["created_at_ms"] == 7_200_000
    assert "it has role viewer" in token(fails=True, role="operator")["msg"]
    token(fails=True, role="viewer", tenants=["NOT VALID"], regenerate="always")
    assert token(check=True, state="absent")["changed"]
    remote("vm_info", token=first["secret"])
    second = token(role="operator", regenerate="if_different")
    assert second["token"]["tenants"] == ["acme"]
    remote("vm_info", fails=True, token=first["secret"])
    remote("vm_info", token=second["secret"])
    assert [token(state="absent")["changed"] for _ in range(2)] == [True, False]
    remote("vm_info", fails=True, token=second["secret"])


def test_a_token_for_a_new_tenant_has_a_warning(task: Task) -> None:
    for check in (True, False):
        result = task("token", check=check, name="typo", role="viewer", tenants=["bleu"])
        assert "tenant bleu is new" in str(result["warnings"])


def test_token_diff_shows_the_lifetime(task: Task) -> None:
    token = partial(task, "token", name="timed", role="viewer", ttl="36h")
    planned = token(check=True)["diff"]["after"]
    created = token()
    assert 'ttl: "36h"' in planned
    assert created["diff"]["after"] == planned.replace(
        "(assigned on creation)", created["token"]["id"]
    )
    assert "unlimited" not in token(check=True, ttl=None, regenerate="always")["diff"]["after"]
    replaced = token(check=True, ttl="0", regenerate="always")["diff"]
    assert replaced["before"] == created["diff"]["after"]
    assert 'ttl: "unlimited"' in replaced["after"]


def test_tokens_policies_and_quotas_are_listed(task: Task) -> None:
    for regenerate in ("never", "always"):
        newest = task("token", name="listed", role="viewer", regenerate=regenerate)["token"]
    assert task("token_info", name="listed")["tokens"] == [dict(newest, active=True)]
    both = task("token_info", name="listed", include_inactive=True)["tokens"]
    assert sorted(token["active"] for token in both) == [False, True]

    text = 'forbid (principal, action == Action::"VmService/ResetVm", resource);'
    policy = task("policy", name="listed", text=text)["policy"]
    assert task("policy_info", name="listed")["policies"] == [policy]
    assert policy in task("policy_info")["policies"]
    task("policy", name="listed", state="absent")
    assert task("policy_info", name="listed")["policies"] == []

    quota = task("quota", tenant="listed", vms=4)["quota"]
    assert task("quota_info", tenant="listed")["quotas"] == [quota]
    assert quota in task("quota_info")["quotas"]
    owned = task("tenant_info", tenant="listed", plan_removal=True)
    assert owned["resources"][-1]["removal"] == ["blixard quota remove listed"]
    assert task("quota", tenant="listed")["quota"] == quota


def test_token_secret_is_written_to_a_private_file(
    task: Task, remote: Task, tmp_path: Path
) -> None:
    file = tmp_path / "new" / "token"
    options = {"name": "filed", "role": "admin", "dest": str(file)}
    assert "cannot write" in task("token", fails=True, **options)["msg"]
    file.parent.mkdir()
    assert task("token", **options)["secret"] is None
    assert file.stat().st_mode & 0o777 == 0o600
    assert not remote("token", token=file.read_text(), **options)["changed"]
    own = remote("token", fails=True, token=file.read_text(), regenerate="always", **options)
    assert "cannot replace itself" in own["msg"]
    file.unlink()
    assert "`blixard token revoke filed`" in task("token", fails=True, **options)["msg"]
    assert task("token", regenerate="if_different", **options)["changed"] and file.exists()


def test_a_policy_applies_until_it_is_removed(task: Task, remote: Task) -> None:
    secret = task("token", name="ruled", role="operator")["secret"]
    task("vm", name="a", state="started", **SMALL)
    guest = partial(remote, name="a", token=secret)
    policy = partial(task, "policy", name="no-exec")
    assert policy(check=True, fails=True, text="forbid (")["msg"].startswith("text: ")
    policy(text='forbid (principal, action == Action::"VmService/ExecInVm", resource);')
    assert policy(check=True, state="absent")["changed"]
    assert guest("vm_exec", fails=True, argv=["true"])["error"]["code"] == "permission_denied"
    assert guest("vm_copy", content="allowed", dest="/etc/motd")["changed"]
    assert [policy(state="absent")["changed"] for _ in range(2)] == [True, False]
    guest("vm_exec", argv=["true"])


def test_a_quota_sets_the_limits_for_each_vm(task: Task) -> None:
    quota = partial(task, "quota", tenant="per-vm", max_cpu_limit=1.5, max_disk_rate_limit="1GiB")
    assert [quota(check=check)["changed"] for check in (True, False, False)] == [True, True, False]
    limits = task("quota", tenant="per-vm", dedicated_cpus=2)["quota"]["vm_limits"]
    assert {name: value for name, value in limits.items() if value} == {
        "max_cpu_limit": 1.5,
        "max_disk_limit_mib_per_second": 1024,
        "dedicated_cpus": 2,
    }
    quota(state="absent")


def test_tenant_quota_is_distinguished_from_the_default_quota(task: Task) -> None:
    quota = partial(task, "quota", tenant="team")
    quota(tenant="*", vms=5)
    assert not quota(check=True, state="absent")["changed"]
    assert not quota()["changed"]
    assert quota(vms=5)["changed"]
    quota(tenant="*", state="absent")
    assert quota(memory=32)["quota"]["limits"]["vms"] == 5
    assert task("vm", fails=True, name="a", tenant="team", **SMALL)["msg"].startswith("memory: ")
    assert [quota(state="absent")["changed"] for _ in range(2)] == [True, False]
    task("vm", name="a", tenant="team", **SMALL)


def test_audit_log_records_denied_callers(task: Task, remote: Task) -> None:
    secret = task("token", name="curious", role="viewer")["secret"]
    for name in "ab":
        remote("vm", fails=True, token=secret, name=name, **SMALL)
    audit = partial(task, "audit_info", who="curious", result="refused", since="1h")
    found = audit(verify=True)
    assert {event["code"] for event in found["events"]} == {"permission_denied"}
    assert [chain["problem"] for chain in found["chains"]] == ["", ""]
    assert audit(until="30m")["events"] == []
    newest = task("audit_info", limit=1)
    assert len(newest["events"]) == 1 < newest["matched"]
    assert newest["events"][0]["at_ms"] >= found["events"][-1]["at_ms"]
    assert audit(fails=True, since="lately")["msg"].startswith("since: ")


def test_a_corrupt_audit_log_fails_the_task(daemons: Daemons) -> None:
    daemon = daemons()
    daemon.start()
    task = partial(result_of, endpoint=daemon.endpoint)
    task("quota", tenant="acme", vms=1)
    assert task("audit_info", tenant="acme")["events"]
    for file in (daemon.data_dir / "audit").rglob("*"):
        if file.is_file():
            file.write_bytes(file.read_bytes().replace(b"acme", b"emca"))
    assert "the audit log is corrupt" in task("audit_info", fails=True, verify=True)["msg"]
