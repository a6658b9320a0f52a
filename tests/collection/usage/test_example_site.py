"""The example site runs on three daemons, with the commands of the tutorial's last two steps."""

from __future__ import annotations

import ast
import asyncio
import json
import re
import stat
from collections import defaultdict
from collections.abc import AsyncGenerator, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from blixard.client.aio import AsyncClient
from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestOutput
from blixard.hypervisor.fake.agent import FakeAgents
from blixard.model.vm import VmState
from tests.collection.conftest import ROOT
from tests.collection.modules.conftest import result_of
from tests.collection.test_rolling_migration_live import MIB, Cluster
from tests.collection.usage.manual_files import user_shell
from tests.support.notifications import PASSWORD, USERNAME, MailServer
from tests.support.programs.ansible_variables import FAST_STARTUP
from tests.support.ssh.public_keys import public_key
from tests.support.waiting import until
from tests.system.lab.tutorial_reader import tutorial_steps

*COPY, PREVIEW, BUILD, LIST_VMS = tutorial_steps()[10].splitlines()
ADD_TEAM = tutorial_steps()[11]
SHOP, BLOG = {"shop-db", "shop-web1", "shop-web2"}, {"blog-web1"}
MODULE_ARGUMENTS = re.compile(r"""'\{"ANSIBLE_MODULE_ARGS".*\}'""")
SMALL_DISK = "16MiB"
NOTHING_TO_RESIZE = "The filesystem is already 4096 (4k) blocks long.  Nothing to do!"
GuestTasks = dict[str, list[dict[str, Any]]]


def with_small_volumes(text: str) -> str:
    """Replicating fake disks of the example's size would take most of the test's time."""
    return re.sub(r"(?<=volume_size: )\w+", SMALL_DISK, text)


@pytest.fixture
def guest_tasks(monkeypatch: pytest.MonkeyPatch) -> GuestTasks:
    """The arguments of the modules that each guest has received, by the VM's UUID.

    A fake guest cannot run a module, so it reports a change when it first sees the arguments.
    """
    received: GuestTasks = defaultdict(list)

    async def run_module(
        _agents: FakeAgents, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        (literal,) = MODULE_ARGUMENTS.findall(command.stdin.decode())
        given = json.loads(ast.literal_eval(literal))["ANSIBLE_MODULE_ARGS"]
        arguments = {name: value for name, value in given.items() if not name.startswith("_")}
        if changed := arguments not in received[uuid]:
            received[uuid].append(arguments)
        result: dict[str, Any] = {"changed": changed}
        if "resize2fs" in str(arguments):  # the command module always reports a change
            result = {"changed": True, "stderr": "" if changed else NOTHING_TO_RESIZE}
            if given["_ansible_check_mode"]:
                result = {"skipped": True}
        yield GuestOutput(stdout=json.dumps(result).encode())
        yield GuestExit()

    monkeypatch.setattr(FakeAgents, "run_in_guest", run_module)
    return received


@pytest.fixture
def mail_server() -> Iterator[MailServer]:
    with MailServer() as server:
        yield server


class Administrator:
    """Runs commands with verbose output and diffs, in which a secret would be visible."""

    def __init__(self, home: Path, endpoint: str) -> None:
        (home / ".ssh").mkdir()
        (home / ".ssh/id_ed25519.pub").write_text(public_key(1))
        for directory in ("playbooks", "inventories"):
            (home / directory).symlink_to(ROOT / directory)
        self._shell = user_shell(home, endpoint)
        self._shell.environment |= {"ANSIBLE_VERBOSITY": "3", "ANSIBLE_DIFF_ALWAYS": "1"}
        self._shell.environment |= FAST_STARTUP
        self._endpoint, self._output = endpoint, ""
        self.last_output = ""
        self.tokens = home / ".config/blixard/tokens"

    async def run(self, *commands: str) -> set[str]:
        """Run the commands, and return the hosts for which Ansible has reported a change."""
        output = await asyncio.to_thread(self._shell.run, "bash", "-euc", "\n".join(commands))
        assert PASSWORD not in output
        self._output += output
        self.last_output = output
        return set(re.findall(r"^(\S+) +: ok=\d+ +changed=[1-9]", output, re.MULTILINE))

    async def vms_of(self, team: str) -> set[str]:
        """Check that the team's token is stored safely, and return the VMs that it can see."""
        file = self.tokens / f"{team}.token"
        assert [stat.S_IMODE(path.stat().st_mode) for path in (self.tokens, file)] == [0o700, 0o600]
        token = file.read_text().strip()
        assert token.split("_", 2)[2] not in self._output
        async with AsyncClient(self._endpoint, token=token) as member:
            return {vm.spec.name for vm in await member.list_vms()}


@pytest.fixture
async def administrator(cluster: Cluster, mail_server: MailServer, tmp_path: Path) -> Administrator:
    """Has the network, store and image of the earlier steps, and an adapted copy of the site."""
    endpoint = cluster.endpoints["node1"]
    task = partial(asyncio.to_thread, result_of, endpoint=endpoint)
    (disk := tmp_path / "debian.raw").write_bytes(b"\1" * MIB)
    await task("image", name="debian", version="13", tenant="shared", path=str(disk))
    await task("network", name="lan", bridge="br0")
    await task("backup", state="initialized")

    created = Administrator(tmp_path, endpoint)
    await created.run(*COPY)
    variables = {
        "site_root_disk_size": SMALL_DISK,
        "site_smtp_host": "127.0.0.1",
        "site_smtp_port": mail_server.port,
        "vault_smtp_username": USERNAME,
        "vault_smtp_password": PASSWORD,
    }
    teams = tmp_path / "site/inventory/group_vars/all/teams.yml"
    teams.write_text(with_small_volumes(teams.read_text()))
    teams.with_name("vault.yml").write_text(yaml.safe_dump(variables))
    return created


def test_the_tutorial_extends_the_shipped_teams() -> None:
    teams = (ROOT / "inventories/site/group_vars/all/teams.yml").read_text()
    assert teams.removeprefix("---\n") in ADD_TEAM


def test_a_mistake_in_a_team_stops_the_first_task(tmp_path: Path) -> None:
    shop = yaml.safe_load((ROOT / "inventories/site/group_vars/all/teams.yml").read_text())[
        "teams"
    ][0]
    mistakes: dict[str, dict[str, Any]] = {
        "ssh_key": {"ssh_key": [public_key(1)]},
        "databse": {"databse": shop["database"]},
        "memroy": {"database": shop["database"] | {"memroy": "2GiB"}},
        "volume_size": {"database": {}},
        "vcpus": {"quota": {"vms": 1, "memory": "1GiB", "disk": "1GiB"}},
        "web_servers": {"web_servers": None},
        "database": {"database": None},
        "ssh_keys": {"ssh_keys": None},
    }
    teams = [shop | mistake | {"name": key} for key, mistake in mistakes.items()]
    shell = user_shell(tmp_path, f"unix://{tmp_path}/none.sock")
    output = shell.run(
        *("ansible-playbook", "-i", ROOT / "inventories/site/controller.yml"),
        *(ROOT / "playbooks/site.yml", "-e", json.dumps({"teams": teams})),
        fails=True,
        **FAST_STARTUP,
    )
    assert output.count("TASK [") == 1
    failures = dict(re.findall(r"^failed: \S+ \(item=(\w+)\) => (.*)", output, re.MULTILINE))
    for key in mistakes:
        (error,) = json.loads(failures[key])["argument_errors"]
        assert re.search(rf"\b{key}\b", error)


@pytest.mark.slow
async def test_the_site_is_built_once(
    administrator: Administrator, cluster: Cluster, client: AsyncClient, guest_tasks: GuestTasks
) -> None:
    assert await administrator.run(PREVIEW) == {"localhost"}
    state = cluster.state("node1")
    assert not (state.vms or state.tokens or state.quotas or state.schedules)
    assert not administrator.tokens.exists()

    assert await administrator.run(BUILD) == {"localhost", *SHOP, *BLOG}
    assert await administrator.run(BUILD) == set()
    await check_site(client, guest_tasks)
    assert cluster.state("node1").vm_retention_seconds == 7 * 86400
    assert [await administrator.vms_of(team) for team in ("shop", "blog")] == [SHOP, BLOG]


@pytest.mark.long
@pytest.mark.usefixtures("guest_tasks")
async def test_a_third_team_is_added_and_a_web_server_removed(
    administrator: Administrator,
) -> None:
    await administrator.run(BUILD, LIST_VMS)
    token = (administrator.tokens / "shop.token").read_text()

    add_team = with_small_volumes(ADD_TEAM)
    assert await administrator.run(add_team) == {"localhost", "wiki-web1", "wiki-db"}
    assert await administrator.vms_of("wiki") == {"wiki-web1", "wiki-db"}
    assert (administrator.tokens / "shop.token").read_text() == token
    assert await administrator.run(PREVIEW) == set()

    assert await administrator.run(add_team.replace(", {name: shop-web2}", "")) == {"localhost"}
    assert administrator.last_output.count("ok: [localhost] => (item=shop-web2)") == 2
    assert await administrator.vms_of("shop") == SHOP - {"shop-web2"}
    assert await administrator.vms_of("blog") == BLOG


@pytest.mark.long
@pytest.mark.usefixtures("guest_tasks")
async def test_a_deleted_web_server_returns_after_a_run_has_reused_its_name(
    administrator: Administrator, client: AsyncClient
) -> None:
    delete = "blixard vm delete shop-web2 --force --yes"
    await administrator.run(BUILD)
    uuid = (await client.vm("shop-web2")).uuid
    await administrator.run(delete, BUILD, delete, "blixard vm deleted")
    await administrator.run(f"blixard vm undelete shop-web2 --uuid {uuid}", BUILD)
    vm = await client.vm("shop-web2")
    assert (vm.uuid, vm.status.state) == (uuid, VmState.RUNNING)


@pytest.mark.long
async def test_a_lost_token_file_is_replaced_as_the_error_advises(
    administrator: Administrator,
) -> None:
    create_tokens = f"{BUILD} --tags tokens"
    await administrator.run(create_tokens)
    (administrator.tokens / "shop.token").unlink()
    await administrator.run(f"! {create_tokens}")
    (revoke,) = set(re.findall("`(blixard token revoke .*?)`", administrator.last_output))
    assert await administrator.run(f"{revoke} --yes", create_tokens) == {"localhost"}
    assert await administrator.vms_of("shop") == set()


async def check_site(client: AsyncClient, guest_tasks: GuestTasks) -> None:
    vms = {vm.spec.name: vm for vm in await client.list_vms()}
    assert {vm.status.state for vm in vms.values()} == {VmState.RUNNING}
    assert {
        name: ([nic.network for nic in vm.spec.nics], list(vm.spec.security_groups))
        for name, vm in vms.items()
    } == {
        "shop-db": (["shop"], ["shop-db"]),
        "shop-web1": (["lan", "shop"], ["shop-web"]),
        "shop-web2": (["lan", "shop"], ["shop-web"]),
        "blog-web1": (["lan", "blog"], ["blog-web"]),
    }
    assert vms["shop-web1"].node != vms["shop-web2"].node
    database = vms["shop-db"].spec
    assert (database.ha, database.protect.copies, database.cpu_weight) == ("restart", 1, 400)
    assert [(volume.name, volume.size_mib) for volume in await client.volumes()] == [
        ("shop-data", 16)
    ]
    await until(
        lambda: client.vm("shop-db"),
        "the database has a replica",
        holds=lambda vm: vm.status.protection and vm.status.protection.taken_at_ms,
    )

    networks = {network.spec.name: network.spec.tenant for network in await client.networks()}
    assert networks == {"lan": "", "shop": "shop", "blog": "blog"}
    rules = (await client.security_group("shop-db")).spec.ingress
    assert {(rule.ports, rule.group) for rule in rules} == {
        ("22", "shop-web"),
        ("5432", "shop-web"),
    }
    assert [(await client.quota(team)).limits.vms for team in ("shop", "blog")] == [10, 5]
    assert [schedule.spec.name for schedule in await client.backup_schedules()] == ["nightly"]
    (target,) = await client.notification_targets()
    assert (target.spec.username, target.spec.recipients) == (USERNAME, ("ops@example.com",))

    received = {name: str(guest_tasks[vm.uuid]) for name, vm in vms.items()}
    assert {name for name, text in received.items() if "nginx" not in text} == {"shop-db"}
    assert "/dev/disk/by-id/virtio-shop-data /var/lib/postgresql" in received["shop-db"]
    assert "resize2fs /dev/disk/by-id/virtio-shop-data" in received["shop-db"]
    assert "<h1>blog-web1 of the team blog</h1>" in received["blog-web1"]
