"""Restore drills with a real guest."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.operation import Operation, OperationState
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, WaitCondition
from tests.support.notifications import MailServer, WebhookServer
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.stale_domains import virsh
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(1800)]

NAME = "e2e-drill1"
BOOT_SECONDS = 600
DATA = "/dev/$(basename $(dirname $(grep -lx data /sys/block/*/serial)))"
IS_CUT_OFF = "grep -x 1 /sys/class/net/eth0/carrier; ! ip route | grep default"


def exit_code(client: Client, script: str) -> int:
    items = list(client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=300))
    return items[-1].exit_code


def drill(client: Client, timeout_seconds: int, script: str = "") -> Operation:
    command = ["sh", "-ec", script] if script else []
    operation = client.drill_vm_backup(NAME, command=command, timeout_seconds=timeout_seconds)
    operation = client.wait_operation(operation.id)
    print(operation.state, operation.drill)
    return operation


def leftovers(client: Client, operation: Operation) -> list[str]:
    names = [
        *(vm.spec.name for vm in client.list_vms()),
        *(volume.name for volume in client.volumes()),
        *virsh("list", "--all", "--name").split(),
    ]
    return [name for name in names if operation.id in name]


def drill_problems(client: Client) -> list[str]:
    kinds = {"drill_failed", "operation_failed", "vm_down"}
    return [found.kind for found in client.problems().problems if found.kind in kinds]


@pytest.fixture
def mail() -> Iterator[MailServer]:
    with MailServer() as server:
        yield server


@pytest.fixture
def hook() -> Iterator[WebhookServer]:
    with WebhookServer() as server:
        yield server


def messages_about_the_vm(mail: MailServer, hook: WebhookServer) -> tuple[list[str], list[str]]:
    """Return the subjects of the mails and the types of the webhook's events."""
    return (
        [message["Subject"] for message in mail.messages if NAME in message.get_content()],
        [event["type"] for event in hook.events if NAME in event["summary"]],
    )


def test_a_good_backup_passes_and_a_backup_without_a_boot_sector_fails(
    node: DaemonProcess, guest_image: Path, mail: MailServer, hook: WebhookServer
) -> None:
    spec = VmSpec(
        name=NAME,
        image="tiny",
        vcpus=1,
        memory_mib=256,
        nics=(NicSpec(),),
        disks=(DiskSpec("data", 16),),
    )
    with Client(node.endpoint) as client:
        client.upload_image(guest_image, "tiny", "1")
        client.init_vm_backup_store()
        client.set_notification_target(mail.spec())
        client.set_notification_target(hook.spec(), url=hook.url)
        client.create_vm(spec, power=Power.RUNNING)
        client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=BOOT_SECONDS)
        assert exit_code(client, f"echo precious | dd of={DATA} conv=fsync") == 0
        assert exit_code(client, IS_CUT_OFF) == 1, "the original has a default route"
        good = client.backup_vm(NAME)
        assert exit_code(client, "dd if=/dev/zero of=/dev/vda bs=512 count=1 conv=fsync") == 0

        passed = drill(client, BOOT_SECONDS, f"head -c 8 {DATA} | grep precious; {IS_CUT_OFF}")
        assert (passed.state, passed.message) == (OperationState.COMPLETED, "")
        assert passed.drill is not None
        assert not leftovers(client, passed)

        broken = client.backup_vm(NAME)
        # Waiting twice as long as the good backup needed shows that the guest is not merely slow.
        failed = drill(client, 2 * passed.drill.boot_ms // 1000 + 1)
        assert failed.state is OperationState.FAILED
        assert failed.message.startswith("the guest did not boot")
        assert not leftovers(client, failed)
        verdicts = {found.id: found.drill and found.drill.passed for found in client.vm_backups()}
        assert verdicts == {good.id: True, broken.id: False}
        assert drill_problems(client) == ["drill_failed"]
        wait_until(lambda: all(messages_about_the_vm(mail, hook)), "both targets have a message")

        interrupted = client.drill_vm_backup(NAME, timeout_seconds=BOOT_SECONDS)
        wait_until(lambda: interrupted.id in virsh("list", "--name"), "the temporary VM runs", 300)
        subjects, event_types = messages_about_the_vm(mail, hook)
        print(subjects, event_types)
        assert (len(subjects), event_types) == (1, ["drill_failed"])
    node.kill()
    node.start()
    with Client(node.endpoint) as client:
        assert "was stopped" in client.wait_operation(interrupted.id).message
        wait_until(lambda: not leftovers(client, interrupted), "the temporary VM is removed", 300)
