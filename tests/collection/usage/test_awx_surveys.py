"""Survey answers reach the cluster unchanged when they are passed the way AWX passes them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from tests.collection.conftest import ROOT, Play
from tests.collection.modules.conftest import SMALL, Task, daemon, task
from tests.collection.usage.awx_jobs import answered, extra_vars
from tests.support.programs.daemon import DaemonProcess

__all__ = ["daemon", "task"]

SURVEYS = yaml.safe_load((ROOT / "awx/vars/surveys.yml").read_text())["awx_surveys"]
# YAML would read all but the last three as something other than a string.
TEXTS = (
    *("", "3.20", "0042", "0", "0x1f", "1_000", "12:45", "off", "Yes", "null", "~", ".inf"),
    *("2025-03-01", "7\n", "[1,2]", "it's", "{{ 6 * 7 }}"),
)
Job = Callable[..., str]


@pytest.fixture
def job(daemon: DaemonProcess, play: Play, tmp_path: Path) -> Job:
    """Runs a playbook of awx/ with the answers and the defaults of its survey."""

    def run(playbook: str, *arguments: str, fails: bool = False, **answers: object) -> str:
        file = tmp_path / "extravars"
        file.write_text(extra_vars(answered({"spec": SURVEYS[playbook]}, answers)))
        book = ROOT / f"awx/playbooks/{playbook}.yml"
        done = play(book, "-e", f"@{file}", *arguments, BLIXARD_ENDPOINT=daemon.endpoint)
        output = done.stdout + done.stderr
        assert bool(done.returncode) == fails, output
        assert "has no value" not in output, "an empty answer must be omitted"
        return output

    return run


def print_answers(*names: str) -> list[dict[str, object]]:
    """A task that prints the answers as JSON, in hexadecimal so that no callback reformats them."""
    answers = f"query('blixard.core.answer', *{list(names)}) | to_json"
    return [{"debug": {"msg": f"<{{{{ ({answers}).encode().hex() }}}}>"}}]


def parse_printed(output: str) -> object:
    (digits,) = re.findall(r"<([0-9a-f]+)>", output)
    return json.loads(bytes.fromhex(digits))


@pytest.mark.slow
def test_the_lookup_returns_the_text_that_takes_effect(play: Play, tmp_path: Path) -> None:
    texts = {f"text{number}": text for number, text in enumerate(TEXTS)}
    replaced = dict.fromkeys(("by_json", "by_pair", "by_yaml"), "01")
    (tmp_path / "answers").write_text(extra_vars({**texts, **replaced, "number": 3}))
    later = ('{"by_json": 5}', "by_pair=02", "{by_yaml: !unsafe '03'}")
    arguments = [f"--extra-vars={text}" for text in ("@answers", *later)]
    done = play(print_answers(*texts, *replaced, "number", "undefined"), *arguments)
    assert parse_printed(done.stdout) == [*TEXTS, 5, "02", "03", 3, ""], done.stderr


@pytest.mark.slow
def test_an_answer_that_cannot_be_read_again_is_never_changed(play: Play, tmp_path: Path) -> None:
    file = tmp_path / "answers"
    file.write_text(extra_vars({"version": "3.20"}))
    remove = {"file": {"path": str(file), "state": "absent"}}
    done = play([remove, *print_answers("version")], "-e", f"@{file}")
    if done.returncode == 0:  # ansible-core 2.18 keeps the text
        assert parse_printed(done.stdout) == ["3.20"]
    else:
        assert "may have changed the value of version" in done.stdout + done.stderr


@pytest.mark.parametrize("playbook", SURVEYS)
def test_playbooks_read_every_text_answer_with_the_lookup(playbook: str) -> None:
    files = [ROOT / f"{directory}/{playbook}.yml" for directory in ("awx/playbooks", "playbooks")]
    text = "".join(file.read_text() for file in files if file.exists())
    expressions = " ".join(re.findall(r"\{\{.*?\}\}|when: .*", text))
    for question in SURVEYS[playbook]:
        if question["type"] in ("text", "textarea"):
            lookup = f"lookup('blixard.core.answer', '{question['variable']}')"
            assert lookup in expressions
            others = re.sub(r"'[^']*'", "", expressions)
            assert not re.search(rf"\b{question['variable']}\b", others)


@pytest.mark.slow
def test_a_vm_is_created_without_keys_and_only_answered_settings_change(
    job: Job, task: Task, tmp_path: Path
) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(bytes(2**20))
    task("image", name="alpine", version="3.20", path=str(disk))
    assert "alpine:3.20" in job("share_image", "--check", image_name="alpine", image_version="3.20")
    job("create_vm", vm_name="0042", vm_image="alpine:3.20", vm_vcpus=3, vm_memory="96MiB")
    (before,) = task("vm_info", name="0042")["vms"]
    assert (before["spec"]["vcpus"], before["spec"]["memory_mib"]) == (3, 96)
    job("create_vm", vm_name="0042", vm_disk="8MiB")
    (after,) = task("vm_info", name="0042")["vms"]
    assert after["spec"] == before["spec"] | {"disk_mib": 8}


@pytest.mark.long
def test_a_vm_gets_a_static_address_labels_and_a_tenant(job: Job, task: Task) -> None:
    task("network", name="office")
    task("quota", tenant="shop", vms=9)
    answers = {"vm_name": "web", "vm_network": "office", "vm_address": "192.0.2.21/24"}
    more = {"vm_gateway": "192.0.2.1", "vm_dns_servers": "192.0.2.53", "vm_tenant": "default"}
    job("create_vm", vm_image="tiny:1", vm_labels="tier=web, os=1.10", **answers, **more)
    job("create_vm", vm_labels="backup=daily", **answers)
    (vm,) = task("vm_info", name="web")["vms"]
    assert vm["spec"]["labels"] == {"tier": "web", "os": "1.10", "backup": "daily"}
    (nic,) = vm["spec"]["nics"]
    assert (nic["static_addresses"], nic["gateways"]) == (["192.0.2.21/24"], ["192.0.2.1"])
    ipv6 = {"vm_address": "2001:db8::21/64", "vm_gateway": "2001:db8::1"}
    job("create_vm", **answers | ipv6)
    job("create_vm", **answers | {"vm_address": "192.0.2.22/24"})
    (nic,) = task("vm_info", name="web")["vms"][0]["spec"]["nics"]
    assert nic["static_addresses"] == ["192.0.2.22/24", "2001:db8::21/64"]
    assert set(nic["gateways"]) == {"192.0.2.1", "2001:db8::1"}
    single = answers | {"vm_address": "198.51.100.7/32"}
    assert "give its gateway too" in job("create_vm", **single, fails=True)
    assert "belongs to tenant default" in job(
        "create_vm", vm_name="web", vm_tenant="shop", fails=True
    )


@pytest.mark.long
def test_a_check_job_shows_the_diff_and_the_result(job: Job, task: Task) -> None:
    output = job("create_vm", "--check", "--diff", vm_name="off", vm_image="tiny:1", vm_vcpus=2)
    assert "+vcpus: 2" in output and "off would be started" in output
    assert task("vm_info")["vms"] == []


@pytest.mark.long
def test_backup_restore_and_node_jobs_keep_their_answers(job: Job, task: Task) -> None:
    for name in ("0", "other"):
        task("vm", name=name, **SMALL)
    task("backup", state="initialized")
    job("backup", backup_vm="0", backup_max_age="0")
    assert [backup["name"] for backup in task("backup_info")["backups"]] == ["0"]
    job("restore", restore_vm="0", restore_new_name="010", restore_start="no")
    assert task("vm_info", name="010")["vms"][0]["power"] == "stopped"
    for reason in ("12:45", "[1,2]"):
        job("drain_node", node_name="n1", node_reason=reason, blixard_unmovable="leave")
        assert task("node", name="n1", state="cordoned")["node"]["reason"] == reason
        job("activate_node", node_name="n1")


@pytest.mark.long
def test_drain_holds_the_maintenance_lock_for_itself_or_for_its_workflow(
    job: Job, task: Task
) -> None:
    def held() -> tuple[str, list[str]] | None:
        lock = task("maintenance_lock", owner="nobody", state="released")["lock"]
        return lock and (lock["owner"], lock["nodes"])

    job("drain_node", node_name="n1", blixard_unmovable="leave")
    assert held() == ("awx-drain-n1", ["n1"])
    assert "awx-drain-n1 holds" in job("acquire_lock", "-e", "awx_job_id=1", fails=True)
    assert "nothing was released" in job("release_lock", lock_owner="007", fails=True)
    job("activate_node", node_name="n1")
    assert held() is None

    job("acquire_lock", "-e", "awx_workflow_job_id=7", lock_reason="patch day")
    artifact = ("-e", "blixard_lock_owner=awx-workflow-7")
    assert "(patch day)" in job("drain_node", node_name="n1", fails=True)
    job("drain_node", *artifact, node_name="n1", blixard_unmovable="leave")
    assert held() == ("awx-workflow-7", ["n1"])
    job("activate_node", *artifact, node_name="n1")
    assert held() == ("awx-workflow-7", [])
    job("release_lock", *artifact)
    assert held() is None


@pytest.mark.long
def test_failed_drain_releases_the_maintenance_lock(job: Job, task: Task) -> None:
    task("vm", name="unmovable", state="running", **SMALL)
    output = job("drain_node", node_name="n1", fails=True)
    assert "maintenance lock created" in output and "cannot be drained" in output
    assert task("maintenance_lock", owner="nobody", state="released")["lock"] is None
    task("vm", name="unmovable", state="absent")


@pytest.mark.long
def test_an_existing_vm_keeps_its_interfaces_user_data_and_power(job: Job, task: Task) -> None:
    nics, user_data = [{"network": "user"}] * 2, "#cloud-config\npackages: [git]\n"
    revision = task("vm", name="db", nics=nics, user_data=user_data, **SMALL)["vm"]["revision"]
    job("create_vm", vm_name="db", vm_network="user")
    assert "edit the interfaces" in job("create_vm", vm_name="db", vm_network="nat", fails=True)
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI" + "A" * 43
    assert "would replace all" in job("create_vm", vm_name="db", vm_ssh_keys=key, fails=True)
    assert task("vm_info", name="db")["vms"][0]["revision"] == revision
    answers = {"vm_name": "new", "vm_image": "tiny:1", "vm_network": "user", "vm_ssh_keys": key}
    assert "changed=1" in job("create_vm", **answers)
    assert "changed=0" in job("create_vm", **answers)


@pytest.mark.long
def test_backup_and_restore_jobs_say_what_they_select(job: Job, task: Task) -> None:
    task("vm", name="db", labels={"tier": "db", "env": "prod", "os": "linux"}, **SMALL)
    task("backup", state="initialized")
    assert "No VM has the labels tier=bd" in job("backup", backup_labels="tier=bd", fails=True)
    job("backup", backup_labels="tier=db,env=prod")
    copy = {"restore_vm": "db", "restore_new_name": "web", "restore_start": "no"}
    job("restore", **copy, restore_labels_from_backup="yes", restore_drop_labels="tier, env")
    assert task("vm_info", name="web")["vms"][0]["spec"]["labels"] == {"os": "linux"}
    output = job("restore", "--check", **copy, restore_replace="yes")
    assert "of db overwrites the disks and hardware of VM web" in output


@pytest.mark.long
def test_a_refused_restore_leaves_the_guest_running(job: Job, task: Task) -> None:
    task("vm", name="shop", state="started", **SMALL)
    task("backup", state="initialized")
    task("backup", name="shop")
    task("vm", name="shop", deletion_protection=True)
    output = job("restore", restore_vm="shop", restore_replace="yes", fails=True)
    assert task("vm", name="shop", deletion_protection=False)["vm"]["power"] == "running"
    assert "has deletion protection" in output
    assert "changed=2" in job("restore", restore_vm="shop", restore_replace="yes")
