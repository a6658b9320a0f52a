"""``blixard vm``: requests and output."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, Vm, VmSpec, VmState, VmStatus, WaitCondition
from tests.cli.conftest import Run
from tests.support.api_node import BOOT_LOG, ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1", "--vcpus", "1", "--memory", "128MiB")


async def test_create_waits_until_the_vm_runs(run: Run, cluster: ApiNode) -> None:
    assert await run(*CREATE) == (0, "web1 is running on n1\n", "")
    assert cluster.names() == ["CreateVm", "WaitVm"]


async def test_vm_list_output(run: Run) -> None:
    await run(*CREATE)
    assert (await run("vm", "list")).out.startswith(
        " NAME  STATE    NODE  VCPUS  MEMORY   IMAGE          ADDRESS    DISK USED\n"
        " web1  running  n1    1      128 MiB  tiny-debian:1  10.0.2.15  "
    )
    assert (await run("vm", "list", "-q")).out == "web1\n"


async def test_every_option_reaches_the_spec(run: Run, cluster: ApiNode, tmp_path: Path) -> None:
    data = tmp_path / "user-data"
    data.write_text("#cloud-config\n")
    options = ("--disk", "20GiB", "--label", "role=web", "--label", "stage=prod")
    result = await run(
        *CREATE, *options, "--user-data", str(data), "--hostname", "www", "--no-start"
    )
    assert result.out == "web1 is stopped on n1\n"
    request = cluster.calls[0].request
    assert request.spec == VmSpec(
        name="web1",
        image="tiny-debian:1",
        vcpus=1,
        memory_mib=128,
        disk_mib=20480,
        labels={"role": "web", "stage": "prod"},
        hostname="www",
        user_data="#cloud-config\n",
    )
    assert request.power is Power.STOPPED


async def test_io_limits_are_sent_shown_and_removed(run: Run, cluster: ApiNode) -> None:
    disk_limits = ("--disk-rate-limit", "1.5GiB/s", "--disk-iops-limit", "500")
    await run(*CREATE, *disk_limits, "--nic", "network=nat", "--network-rate-limit", "1gbit")
    shown = (await run("vm", "show", "web1")).out
    assert "disks 1.5 GiB/s, disks 500 IOPS, each interface 1000 Mbit/s" in shown
    await run("vm", "update", "web1", "--network-rate-limit", "0")
    assert cluster.request("UpdateVm").update_mask == ("network_limit_mbit_per_second",)


async def test_no_wait_does_not_wait(run: Run, cluster: ApiNode) -> None:
    assert (await run(*CREATE, "--no-wait")).out == "web1 is creating on n1\n"
    assert cluster.names() == ["CreateVm"]


async def test_stop_start_and_delete(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    assert (await run("vm", "stop", "web1", "--grace", "1m")).out == "web1 is stopped on n1\n"
    assert cluster.calls[-2].request.timeout_seconds == 60
    assert (await run("vm", "start", "web1")).out == "web1 is running on n1\n"
    refused = await run("vm", "delete", "web1", "--yes")
    assert (refused.code, cluster.vms["web1"].status.state) == (1, VmState.RUNNING)
    assert refused.err.endswith("hint: blixard vm stop web1, or add --force\n")
    assert (await run("vm", "delete", "web1", "--yes", "--force")).out == "web1 is deleted\n"
    assert cluster.vms == {}


async def test_pause_resume_restart_and_reset(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    del cluster.calls[:]
    assert (await run("vm", "pause", "web1")).out == "web1 is paused on n1\n"
    assert (await run("vm", "resume", "web1")).out == "web1 is running on n1\n"
    assert (await run("vm", "restart", "web1", "--grace", "2m")).out == "web1 is running on n1\n"
    assert (await run("vm", "reset", "web1")).out == "web1 is running on n1\n"
    assert cluster.names() == [
        *("PauseVm", "WaitVm", "ResumeVm", "WaitVm"),
        *("RestartVm", "WaitVm", "ResetVm", "WaitVm"),
    ]
    restart = cluster.calls[4].request
    assert (restart.timeout_seconds, restart.force) == (120, False)
    await run("vm", "restart", "web1", "--force", "--no-wait")
    assert cluster.calls[-1].request.force
    await cluster.node.wait("web1", WaitCondition.RUNNING)
    await run("vm", "pause", "web1", "--no-wait")
    result = await run("vm", "wait", "web1", "--for", "paused")
    assert result.out == "web1 is paused on n1\n"


async def test_delete_without_a_terminal_requires_yes(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    result = await run("vm", "delete", "web1")
    assert (result.code, result.out) == (2, "")
    assert "--yes" in result.err
    assert "DeleteVm" not in cluster.names()


async def test_update_sends_only_the_given_options(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--label", "a=b")
    result = await run("vm", "update", "web1", "--memory", "1G", "--description", "")
    hint = "restart it: the change of memory_mib takes effect at the next start"
    assert result.out == f"web1 is changed; {hint}\n"
    assert set(cluster.request("UpdateVm").update_mask) == {"memory_mib", "description"}
    assert (await run("vm", "update", "web1", "--description", "x")).out == "web1 is changed\n"
    await run("vm", "restart", "web1")
    assert (await run("vm", "update", "web1", "--no-labels")).out == "web1 is changed\n"
    assert cluster.vms["web1"].spec.labels == {}
    assert (await run("vm", "update", "web1", "--disk", "40GiB")).out == "web1 is changed\n"
    assert cluster.vms["web1"].spec.disk_mib == 40960
    assert (await run("vm", "update", "web1", "--disk", "40GiB")).out == "web1 is unchanged\n"
    assert (await run("vm", "update", "web1")).code == 2


async def test_wait_takes_several_conditions(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--no-wait")
    result = await run(
        "vm", "wait", "web1", "--for", "running", "--for", "address", "--timeout", "9s"
    )
    assert result.out == "web1 is running on n1\n"
    request = cluster.calls[-1].request
    assert [condition.value for condition in request.conditions] == ["running", "address"]
    assert request.timeout_seconds == 9
    result = await run("vm", "wait", "web1", "--console-text", "booted")
    assert result.out == "web1 is running on n1: fake guest web1 booted\n"


async def test_a_wait_that_times_out_quotes_the_console(run: Run) -> None:
    await run(*CREATE)
    result = await run("vm", "wait", "web1", "--for", "stopped", "--timeout", "1s")
    assert result.code == 1
    assert "\n  | fake guest web1 booted\n" in result.err


async def test_no_wait_shows_the_console_to_a_viewer(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    as_root = cluster.unix_principal
    cluster.unix_principal = lambda *peer: replace(as_root(*peer), role=Role.VIEWER)
    timeout = await run("vm", "wait", "web1", "--for", "stopped", "--timeout", "1s")
    assert "still waiting for: stopped" in timeout.err and "booted" not in timeout.err
    search = await run("vm", "wait", "web1", "--console-text", "boot")
    assert "console.read" in search.err and search.out == ""


@pytest.mark.parametrize("words", [("vm", "console"), ("console",)])
async def test_console_prints_the_log_or_its_tail(run: Run, words: tuple[str, ...]) -> None:
    await run(*CREATE)
    assert (await run(*words, "web1")).out.encode() == BOOT_LOG
    assert (await run(*words, "web1", "--tail", "7")).out.encode() == BOOT_LOG[-7:]
    assert (await run(*words, "wbe1")).err == (
        "blixard: error: name: there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n"
    )


async def test_output_option_works_before_and_after_the_command(run: Run) -> None:
    await run(*CREATE)
    for before, after in ((("-o", "json"), ()), ((), ("--output", "json"))):
        found = json.loads((await run(*before, "vm", "list", *after)).out)
        assert [vm["spec"]["name"] for vm in found] == ["web1"]
    shown = yaml.safe_load((await run("vm", "show", "web1", "-o", "yaml")).out)
    assert (shown["status"]["state"], shown["power"]) == ("running", "running")
    started = json.loads((await run("vm", "start", "web1", "-o", "json")).out)
    assert started["spec"]["memory_mib"] == 128


async def test_vm_show_output(run: Run, cluster: ApiNode) -> None:
    vm = Vm(
        uuid="6c1f6e0e-0000-4000-8000-000000000001",
        spec=VmSpec(name="web1", vcpus=1, memory_mib=128, labels={"b": "2", "a": "1"}),
        status=VmStatus(state=VmState.RUNNING, addresses=("10.0.2.15",)),
        node="n1",
        image="tiny-debian:1",
        power=Power.RUNNING,
    )
    cluster.answer("GetVmStatus", r.VmReply(vm=vm))
    assert (await run("vm", "show", "web1")).out == (
        " name       web1\n"
        " state      running\n"
        " requested  running\n"
        " node       n1\n"
        " vcpus      1\n"
        " memory     128 MiB\n"
        " image      tiny-debian:1\n"
        " addresses  10.0.2.15\n"
        " isolation  none\n"
        " labels     a=1, b=2\n"
        " uuid       6c1f6e0e-0000-4000-8000-000000000001\n"
    )


@pytest.mark.parametrize(
    ("field", "hint"),
    [
        ("spec.nics[0].network", "blixard network list"),
        ("spec.disks[0].volume", "blixard volume list; --volume NAME,size=SIZE creates a volume"),
        ("spec.cdrom", "blixard image list"),
        ("on_node", "blixard cluster status"),
        ("domain", "blixard vm adopt --list"),
    ],
)
async def test_not_found_hint_lists_the_right_kind_of_resource(
    run: Run, cluster: ApiNode, field: str, hint: str
) -> None:
    await run(*CREATE)
    cluster.scripted.append(BlixardError(Code.NOT_FOUND, "it is not there", field=field))
    assert (await run("vm", "update", "web1", "--vcpus", "2")).err.endswith(f"\nhint: {hint}\n")


async def test_mac_conflict_has_no_vm_hint(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    taken = BlixardError(Code.ALREADY_EXISTS, "db1 has it", field="spec.nics[0].mac")
    cluster.scripted.append(taken)
    assert "hint" not in (await run("vm", "update", "web1", "--vcpus", "2")).err


@pytest.mark.parametrize(
    ("arguments", "code", "error"),
    [
        (
            ("vm", "create", "web2", "--image", "tiny-debian:1", "--vcpus", "0"),
            1,
            "blixard: error: spec.vcpus: 0 is too small: at least 1 CPUs\n",
        ),
        (
            ("vm", "show", "wbe1"),
            1,
            "blixard: error: name: there is no VM wbe1\n"
            "hint: did you mean web1? (blixard vm list)\n",
        ),
        (
            ("vm", "start", "other"),
            1,
            "blixard: error: name: there is no VM other\nhint: blixard vm list\n",
        ),
        (
            ("vm", "create", "web2", "--image", "tiny-debain:1"),
            1,
            "blixard: error: spec.image: there is no image tiny-debain:1 (images: tiny-debian:1)\n"
            "hint: did you mean tiny-debian:1? (blixard image list)\n",
        ),
        (
            ("vm", "create", "web2", "--image", "tiny-debain"),
            1,
            "blixard: error: spec.image: there is no image tiny-debain (images: tiny-debian:1)\n"
            "hint: did you mean tiny-debian? (blixard image list)\n",
        ),
        (
            ("vm", "list", "-o", "xml"),
            2,
            "blixard: error: Invalid value for '--output' / '-o': 'xml' is not one of 'table', "
            "'json', 'yaml'.\nhint: blixard vm list --help\n",
        ),
        (
            CREATE,
            1,
            "blixard: error: spec.name: VM web1 already exists\nhint: blixard vm show web1\n",
        ),
        (
            ("vm", "create", "web2", "--image", "tiny-debian:1", "--memory", "2GB"),
            2,
            "blixard: error: Invalid value for '--memory': '2GB' is ambiguous (powers of 1000 or "
            "of "
            "1024): write GiB, as in 2GiB\nhint: blixard vm create --help\n",
        ),
        (
            ("vm", "create", "web2"),
            2,
            "blixard: error: Invalid value for --image: missing: give an image, or --disk with "
            "--cdrom or with '--boot-order disk,network'\nhint: blixard vm create --help\n",
        ),
        (
            ("vm", "list", "--label", "web"),
            2,
            "blixard: error: Invalid value for --label: 'web' is not KEY=VALUE\n"
            "hint: blixard vm list --help\n",
        ),
        (("vm",), 2, "blixard: error: Missing command.\nhint: blixard vm --help\n"),
    ],
)
async def test_errors_have_a_message_and_a_hint(
    run: Run, arguments: tuple[str, ...], code: int, error: str
) -> None:
    await run(*CREATE)
    assert await run(*arguments) == (code, "", error)


@pytest.mark.parametrize(
    ("code", "exit_code"),
    [
        (Code.UNAVAILABLE, 3),
        (Code.UNAUTHENTICATED, 4),
        (Code.PERMISSION_DENIED, 4),
        (Code.INTERNAL, 1),
        (Code.DEADLINE_EXCEEDED, 1),
        (Code.INVALID_ARGUMENT, 1),
    ],
)
async def test_error_code_determines_the_exit_code(
    run: Run, cluster: ApiNode, code: Code, exit_code: int
) -> None:
    cluster.scripted = [BlixardError(code, "as scripted")] * 9
    result = await run("vm", "stop", "web1")
    assert (result.code, result.out) == (exit_code, "")
    assert result.err.startswith("blixard: error: as scripted\n")
