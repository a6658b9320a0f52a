"""The examples in the last release's documentation run with the current collection and daemon."""

from __future__ import annotations

import asyncio
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator

from ansible_collections.blixard.core.plugins.module_utils import _argspec
from blixard.client.aio import AsyncClient
from blixard.hypervisor.fake import domains
from blixard.model.ha import HaMode
from tests.collection.conftest import Play, begin, play, short_dir
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import NAMES, Cluster, cluster, hosts, running
from tests.collection.usage import test_examples
from tests.collection.usage.conftest import client, shell
from tests.collection.usage.shell import Shell
from tests.collection.usage.test_examples import examples, hosts_as_described, vendor
from tests.support.programs.daemon import ROOT
from tests.support.programs.released_versions import extract_version
from tests.support.ssh.public_keys import public_key
from tests.support.waiting import until
from tests.system.compatibility.version import LAST_RELEASE
from tests.system.lab.tutorial_reader import EXAMPLE_ADDRESS, tutorial_steps

__all__ = ["begin", "client", "cluster", "hosts", "hosts_as_described", "play", "shell"]
__all__ += ["short_dir", "vendor"]

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

COLLECTION = "ansible_collections/blixard/core"
PLUGINS = (f"{COLLECTION}/plugins/modules", f"{COLLECTION}/plugins/lookup")
NEEDS_A_BUCKET = "blixard_offsite_copy"
REMOVED = (
    "blixard_orphaned_disk",
    "blixard_orphaned_disk_info",
    "blixard_trash",
    "blixard_trash_info",
)
"""Each has an upgrade step in the changelog."""


def released_plugins() -> list[Path]:
    """Return the paths of the modules and the lookup; none if the history lacks the release."""
    command = ["git", "ls-tree", "-r", "--name-only", LAST_RELEASE.commit, *PLUGINS]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    paths = map(Path, listed.stdout.split())
    omitted = {NEEDS_A_BUCKET, *REMOVED}
    return [path for path in paths if path.suffix == ".py" and path.stem not in omitted]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The release's texts. Its collection is on no search path."""
    texts = ("README.md", "docs/getting-started/tutorial.md", "playbooks", *PLUGINS)
    return extract_version(
        LAST_RELEASE.commit, tmp_path_factory.mktemp("earlier") / "texts", *texts
    )


@pytest.fixture
def reader(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> Shell:
    """The shell of a user with an SSH key and the current programs, on a LAN with DHCP."""
    monkeypatch.setattr(domains, "guest_addresses", lambda nics, networks: (EXAMPLE_ADDRESS,))
    (shell.directory / ".ssh").mkdir()
    (shell.directory / ".ssh/id_ed25519.pub").write_text(public_key(1))
    shell.environment |= {"ANSIBLE_COLLECTIONS_PATH": str(ROOT), "PYTHONPATH": str(ROOT)}
    return shell


@pytest.mark.parametrize("plugin", released_plugins(), ids=lambda path: path.stem)
async def test_examples_of_a_module_run(
    release: Path, plugin: Path, cluster: Cluster, play: Play, vendor: str, tmp_path: Path
) -> None:
    await test_examples.test_the_examples_run(release / plugin, cluster, play, vendor, tmp_path)


@pytest.mark.parametrize("module", [NEEDS_A_BUCKET, "blixard_pool"])
def test_examples_that_need_ceph_have_valid_options(release: Path, module: str) -> None:
    spec = getattr(_argspec, module.removeprefix("blixard_").upper())
    tasks = yaml.safe_load(examples(release / PLUGINS[0] / f"{module}.py"))
    calls = [task[name] for task in tasks if (name := f"blixard.core.{module}") in task]
    assert calls
    for options in calls:
        assert ArgumentSpecValidator(**spec).validate(options).error_messages == []


async def test_playbook_of_the_readme_runs(
    release: Path, reader: Shell, client: AsyncClient
) -> None:
    (playbook,) = re.findall(r"```yaml\n(.*?)```", (release / "README.md").read_text(), re.DOTALL)
    (reader.directory / "vm.yml").write_text(playbook)
    for changed in (1, 0):
        output = await asyncio.to_thread(reader.run, "ansible-playbook", "-ihosts.yml", "vm.yml")
        assert f"changed={changed}" in output
    assert (await running(client)).keys() == {"web1"}


def test_roles_know_the_variables_of_the_tutorial(release: Path) -> None:
    """The tutorial's bootstrap and `verify` need real hosts. The lab runs them."""
    text = "".join(tutorial_steps(release).values())
    known = {
        name
        for file in (ROOT / COLLECTION).glob("roles/*/meta/argument_specs.yml")
        for entry_point in yaml.safe_load(file.read_text())["argument_specs"].values()
        for name in entry_point.get("options", ())
    }
    used = set(re.findall(r"\b(blixard_\w+)[:=]", text))
    assert len(used) > 8
    assert used - known == set()


async def test_tutorial_runs(
    release: Path, reader: Shell, cluster: Cluster, client: AsyncClient, hosts: Hosts
) -> None:
    # A fake guest has no SSH server, for which the playbook's last block would wait.
    first_vm = (release / "playbooks/first_vm.yml").read_text()
    (reader.directory / "first_vm.yml").write_text(
        first_vm[: first_vm.index("    - name: Prepare")]
    )
    # The tutorial gives its own reason for the reboots, which no check could find removed.
    for file in hosts.root.glob("host_vars/*.yml"):
        variables = yaml.safe_load(file.read_text()) | {"blixard_reboot_check_tasks": ""}
        file.write_text(yaml.safe_dump(variables))
    local = {
        ". ~/blixard-venv/bin/activate\n": "",
        "python3 -m venv ~/blixard-venv\n": "",
        "pip install ansible-core '.[ssh]'\n": "",
        "playbooks/bootstrap.yml playbooks/first_vm.yml": "first_vm.yml",
        "blixard.core.verify ": "blixard.core.verify --syntax-check ",
        f"ssh debian@{EXAMPLE_ADDRESS}\n": "",
        "ssh root@node1 ": "",
        "scp root@node1:/var/lib/blixard/": f"cp {cluster.root}/node1/data/",
        **{f"ssh://root@{name}": endpoint for name, endpoint in cluster.endpoints.items()},
    }
    steps = tutorial_steps(release)

    async def follow(*numbers: int) -> str:
        script = "".join(steps[number] for number in numbers)
        for written, replacement in local.items():
            script = script.replace(written, replacement)
        assert not re.search(r"^(ssh|scp|pip) |ssh://|//node", script, re.MULTILINE), script
        reader.environment.update(re.findall(r"^export (\w+)=(\S+)", script, re.MULTILINE))
        return await asyncio.to_thread(reader.run, "bash", "-euxc", script, timeout=1200)

    await follow(1)
    bootstrap = release / "playbooks/bootstrap.yml"
    await asyncio.to_thread(
        reader.run, "ansible-playbook", "-ihosts.yml", "--syntax-check", bootstrap
    )
    await client.init_vm_backup_store()  # The bootstrap would have done this.
    await follow(2, 3)
    (home,) = (await running(client)).values()
    await follow(4)
    assert (await running(client))["web1"] != home
    assert "changed=0" in (await follow(5)).rpartition("PLAY RECAP")[2]
    assert sorted(hosts.reboots) == list(NAMES)
    await follow(6, 7)
    assert (await client.vm("web1")).spec.ha is HaMode.RESTART
    await until(client.ha_status, holds=lambda status: status.vms[0].state == "protected")

    local["https://node1:8001"] = f"https://{cluster._daemons['node1'].addresses['https']}"
    assert "\nRefused, as expected." in await follow(8, 9)
    assert {vm.spec.name for vm in await client.list_vms()} == {"web1", "web1-restored", "acme1"}
