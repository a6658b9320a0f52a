"""awx/configure.yml with the real awx.awx modules, then its jobs with ansible-runner."""

from __future__ import annotations

import asyncio
import hashlib
import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.config.settings import Settings
from blixard.hypervisor.fake.migration import FakeMigration
from blixard.model.cluster import Role
from blixard.model.placement import NodeState
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from tests.collection import test_rolling_migration_live
from tests.collection.conftest import ROOT, TIMEOUT_S
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import Cluster, put_vms, running
from tests.collection.usage.awx_api import Awx, Json, Request
from tests.collection.usage.awx_jobs import Jobs
from tests.collection.usage.awx_schema import DESCRIPTION, problems
from tests.collection.usage.shell import Shell
from tests.support.network import web_server as web

pytestmark = pytest.mark.slow
TOKEN, SSH_KEY = "secret-api-token", "secret-ssh-key"
SETTINGS = "awx_project_url=https://git.example/blixard.git awx_image=ee:1 awx_ssh_key_file=key"
CONFIGURE = ("ansible-playbook", ROOT / "awx/configure.yml", "-vvv", "-e", SETTINGS)


@pytest.fixture(scope="module")
def server() -> Iterator[Awx]:
    with Awx() as created:
        threading.Thread(target=created.serve_forever).start()
        yield created
        created.shutdown()


@pytest.fixture(scope="module")
def admin(server: Awx, tmp_path_factory: pytest.TempPathFactory) -> Shell:
    """The shell of the person who sets up AWX."""
    directory = tmp_path_factory.mktemp("admin")
    (directory / "ca.pem").write_text("certificate\n")
    (directory / "key").write_text(f"{SSH_KEY}\n")
    fetch = ["env", f"VENV={sys.prefix}", ROOT / "scripts/fetch-awx-collection"]
    return Shell(
        directory,
        ANSIBLE_COLLECTIONS_PATH=subprocess.check_output(fetch, text=True).strip(),
        CONTROLLER_HOST=server.url,
        CONTROLLER_OAUTH_TOKEN="secret-awx-token",
        BLIXARD_ENDPOINT="https://node1.example:8001",
        BLIXARD_TOKEN=TOKEN,
        BLIXARD_CA_FILE="ca.pem",
    )


@pytest.fixture(scope="module")
def configured(server: Awx, admin: Shell) -> str:
    """The output of the first run."""
    return admin.run(*CONFIGURE)


@pytest.fixture
def awx(server: Awx, configured: str, monkeypatch: pytest.MonkeyPatch) -> Awx:
    """The AWX server in the state that the first run left."""
    objects = {number: dict(item) for number, item in server.objects.items()}
    monkeypatch.setattr(server, "objects", objects)
    return server


@pytest.fixture
def description() -> Json:
    if not DESCRIPTION.exists():
        pytest.skip(f"{DESCRIPTION} is missing: set AWX_API to its path")
    return json.loads(DESCRIPTION.read_text())


@pytest.fixture(autouse=True)
def downloads_from_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = test_rolling_migration_live.settings

    def settings(root: Path, name: str, **cluster: object) -> Settings:
        created = usual(root, name, **cluster)
        return replace(created, images=replace(created.images, allow_addresses=("127.0.0.1/32",)))

    monkeypatch.setattr(test_rolling_migration_live, "settings", settings)


@pytest.fixture
async def token(client: AsyncClient) -> str:
    return await client.create_token("awx", Role.OPERATOR)


@pytest.fixture
def jobs(awx: Awx, cluster: Cluster, shell: Shell, token: str) -> Jobs:
    awx.get_one("credentials", name="Blixard API")["inputs"] = {
        "endpoint": ",".join(f"https://{d.addresses['https']}" for d in cluster._daemons.values()),
        "token": token,
        "ca": (cluster.root / "node1/data/ca.pem").read_text().strip(),
    }
    return Jobs(awx, shell)


@pytest.mark.long
def test_a_second_run_changes_nothing(awx: Awx, admin: Shell) -> None:
    before = len(awx.requests)
    assert "changed=0" in admin.run(*CONFIGURE)
    writes = [request.path for request in awx.requests[before:] if request.method != "GET"]
    assert writes == [("projects", str(awx.get_one("projects")["id"]), "update")]


@pytest.mark.long
def test_secrets_reach_awx_but_not_the_output(awx: Awx, configured: str) -> None:
    assert [item["inputs"] for item in awx.find("credentials")] == [
        {"endpoint": "https://node1.example:8001", "token": TOKEN, "ca": "certificate"},
        {"username": "root", "ssh_key_data": f"{SSH_KEY}\n"},
    ]
    assert "secret-" not in configured


@pytest.mark.long
def test_a_new_token_is_stored_and_a_key_not_given_is_kept(awx: Awx, admin: Shell) -> None:
    output = admin.run(*CONFIGURE, "-e", "awx_ssh_key_file=", BLIXARD_TOKEN="rotated")
    assert "changed=1 " in output
    api, ssh = (item["inputs"] for item in awx.find("credentials"))
    assert (api["token"], ssh["ssh_key_data"]) == ("rotated", f"{SSH_KEY}\n")


@pytest.mark.long
def test_check_mode_works_before_and_after_the_first_run(awx: Awx, admin: Shell) -> None:
    before = len(awx.requests)
    output = admin.run(*CONFIGURE, "--check")
    assert "changed=0" in output and "cannot be checked" not in output
    assert "cannot be checked" in admin.run(*CONFIGURE, "--check", "-e", "awx_prefix=Second")
    del awx.objects[awx.get_one("job_templates", name="Blixard: Rolling migration")["id"]]
    assert "cannot be checked" in admin.run(*CONFIGURE, "--check")
    del awx.objects[awx.get_one("credential_types", name="Blixard")["id"]]
    assert "cannot be checked" in admin.run(*CONFIGURE, "--check", "-e", "awx_prefix=Second")
    assert {request.method for request in awx.requests[before:]} == {"GET"}


def test_job_templates_show_diffs(awx: Awx) -> None:
    assert {template["diff_mode"] for template in awx.find("job_templates")} == {True}


def test_missing_settings_are_named_before_any_request(server: Awx, admin: Shell) -> None:
    before = len(server.requests)
    output = admin.run(*CONFIGURE, "-e", "awx_project_url=", fails=True, BLIXARD_TOKEN="")
    assert "Not set: awx_project_url, BLIXARD_TOKEN." in output
    assert len(server.requests) == before


@pytest.mark.long
def test_the_default_execution_environment_needs_no_image(admin: Shell) -> None:
    with Awx() as fresh:
        threading.Thread(target=fresh.serve_forever).start()
        try:
            admin.run(*CONFIGURE, "-e", "awx_image=", CONTROLLER_HOST=fresh.url)
        finally:
            fresh.shutdown()
    assert not fresh.find("execution_environments")
    assert {job.get("execution_environment") for job in fresh.find("job_templates")} == {None}


def test_every_request_matches_the_awx_api(awx: Awx, description: Json) -> None:
    assert [text for request in awx.requests for text in problems(description, request)] == []


def test_invalid_requests_are_detected(description: Json) -> None:
    body = {"name": "n" * 513, "pull": "often", "organization": "Default", "tag": "1"}
    found = problems(description, Request("POST", ("execution_environments",), {}, body))
    assert sorted(text.partition(".")[2] for text in found) == [
        "image: missing",
        "name: bad value",
        "organization: bad value",
        "pull: bad value",
        "tag: no such field",
    ]


def test_the_schedule_reboots_nothing_without_approval(awx: Awx) -> None:
    workflow = awx.objects[awx.get_one("schedules")["unified_job_template"]]
    assert not any(question["required"] for question in workflow["survey_spec"]["spec"])
    plan, approve, migrate = (
        awx.get_one(
            "workflow_job_template_nodes", workflow_job_template=workflow["id"], identifier=item
        )
        for item in ("plan", "approve", "migrate")
    )
    assert (plan["success_nodes"], approve["success_nodes"]) == ([approve["id"]], [migrate["id"]])
    assert awx.objects[approve["unified_job_template"]]["type"] == "workflow_approval_template"
    assert plan["job_type"] == "check"
    assert awx.objects[plan["unified_job_template"]]["ask_job_type_on_launch"]


@pytest.mark.long
async def test_jobs_share_an_image_and_create_a_vm(
    awx: Awx, jobs: Jobs, client: AsyncClient, token: str
) -> None:
    content = b"x" * (1 << 20)
    async with web.web_server(web.file(content)) as source:
        shared = await asyncio.to_thread(
            jobs.run,
            "Blixard: Share an image",
            image_name="tiny",
            image_version="1.10",
            image_url=source.url(),
            image_sha256=hashlib.sha256(content).hexdigest(),
            image_nodes="node2, node3",
        )
    assert {"node2", "node3"} <= set(shared.stats["artifact_data"]["blixard_image"]["holders"])

    answers = {"vm_name": "web1", "vm_image": "tiny:1.10", "vm_node": "node2", "vm_ssh_keys": "a b"}
    answers["vm_memory"] = "1GiB"
    created = await asyncio.to_thread(jobs.run, "Blixard: Create a VM", **answers)
    assert await running(client) == {"web1": "node2"}
    assert "ssh_authorized_keys" not in created.output
    assert created.stats["artifact_data"]["blixard_vm"]["spec"]["memory_mib"] == 1024
    callers = {event.caller async for event in client.audit_events(vm="web1")}
    assert f"AWX job {created.number}" in callers

    found = await asyncio.to_thread(jobs.sync, awx.get_one("inventory_sources", name="Blixard VMs"))
    assert found["state_running"]["hosts"] == found["node_node2"]["hosts"] == ["web1"]
    assert token not in json.dumps(found)
    # The file `command` is ansible-runner's record of the environment. AWX does not store it as an
    # event or artifact.
    assert jobs.records_with(token) == {"command"}


@pytest.mark.long
async def test_jobs_back_up_and_restore(jobs: Jobs, cluster: Cluster, client: AsyncClient) -> None:
    await put_vms(client, cluster.root)
    await client.init_vm_backup_store("nas")
    saved = await asyncio.to_thread(jobs.run, "Blixard: Back up VMs", backup_verify="yes")
    ids = {backup.name: backup.id for backup in await client.vm_backups()}
    assert saved.stats["artifact_data"]["blixard_backups"] == ids and len(ids) == 3

    answers = {"restore_vm": "db1", "restore_new_name": "db2"}
    restored = await asyncio.to_thread(jobs.run, "Blixard: Restore a VM", **answers)
    assert restored.stats["artifact_data"]["blixard_vm"]["status"]["state"] == "running"
    callers = {event.caller async for event in client.audit_events(vm="db2")}
    assert f"AWX job {restored.number}" in callers


@pytest.mark.long
async def test_a_drain_outlives_its_job_and_the_next_job_attaches(
    jobs: Jobs, cluster: Cluster, client: AsyncClient, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    homes = await put_vms(client, cluster.root)
    moving, attached = asyncio.Event(), asyncio.Event()
    send, unary = FakeMigration._send_live, Pipeline.unary

    async def held_send(*arguments: Any, **options: Any) -> bool:
        moving.set()
        await asyncio.wait_for(attached.wait(), TIMEOUT_S)
        return await send(*arguments, **options)

    async def watched_unary(pipeline: Pipeline, call: Call) -> object:
        if (call.caller, call.method.name) == ("AWX job 2", "GetOperation"):
            attached.set()
        return await unary(pipeline, call)

    monkeypatch.setattr(Pipeline, "unary", watched_unary)
    monkeypatch.setattr(FakeMigration, "_send_live", held_send)
    with jobs.launch("Blixard: Drain a node", node_name="node2") as first:
        await asyncio.wait_for(moving.wait(), TIMEOUT_S)
        first.process.terminate()
        assert await asyncio.to_thread(first.wait) == "canceled"
    (drain,) = (
        operation
        for operation in await client.operations(running=True)
        if operation.kind == "drain_node"
    )

    second = await asyncio.to_thread(jobs.run, "Blixard: Drain a node", node_name="node2")
    operation = second.stats["artifact_data"]["blixard_operation"]
    assert (operation["id"], operation["state"]) == (drain.id, "completed")
    assert (await client.nodes()).nodes[1].state is NodeState.DRAINED

    await asyncio.to_thread(jobs.run, "Blixard: Activate a node", node_name="node2")
    assert await running(client) == homes
    checked = await asyncio.to_thread(jobs.run, "Blixard: Check high availability")
    assert checked.stats["artifact_data"]["blixard_ha"]["survives"] is True
    assert jobs.records_with(token) == {"command"}


@pytest.mark.long
async def test_the_rolling_migration_is_planned_then_run(
    jobs: Jobs, cluster: Cluster, client: AsyncClient, hosts: Hosts, token: str
) -> None:
    homes = await put_vms(client, cluster.root)
    hosts.need_reboot(["node2"])
    plan = await asyncio.to_thread(jobs.run, "Blixard: Rolling migration", check=True)
    assert "node2 would be drained" in plan.output
    lines = plan.stats["artifact_data"]["blixard_rolling_plan"]
    assert "node1: nothing to do" in lines and '"node1: nothing to do",' in plan.output
    assert hosts.reboots == []

    # Fake guests cannot run the commands of the canary.
    hosts.need_reboot(["node1"])
    jobs.inherited = {"awx_workflow_job_name": "Blixard: Patch the hosts"}
    fail = partial(jobs.run, "Blixard: Rolling migration", status="failed", blixard_canary="no")
    unplanned = await asyncio.to_thread(fail)
    assert "plan has not reached this job" in unplanned.output
    jobs.inherited |= plan.stats["artifact_data"]
    done = await asyncio.to_thread(fail)
    assert "the approved plan omits it" in done.output
    report = done.stats["artifact_data"]["blixard_rolling"]
    assert [item["node"] for item in report if item["rebooted"]] == hosts.reboots == ["node2"]
    assert await running(client) == homes
    assert jobs.records_with(token) == set()
