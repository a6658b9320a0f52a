"""A daemon, libvirt and a real guest whose agent works, dies, hangs and lies."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ExecInVmReply
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonProcess

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

NAME = "e2e-agent1"
SECONDS = 150.0


@pytest.fixture(scope="module")
def client(node: DaemonProcess, guest_image: Path) -> Iterator[Client]:
    """A client of a node on which the guest runs with its agent."""
    with Client(endpoint=node.endpoint) as client:
        client.upload_image(guest_image, "tiny-agent", "1")
        spec = VmSpec(name=NAME, image="tiny-agent:1", vcpus=1, memory_mib=192)
        client.create_vm(spec, power=Power.RUNNING)
        agent(client)
        yield client


def agent(client: Client) -> None:
    client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=SECONDS)


def run(client: Client, *argv: str, **more: int) -> tuple[bytes, ExecInVmReply]:
    """What a program printed, and how it ended."""
    items = list(client.exec_vm(NAME, argv, **more))
    return b"".join(item.stdout for item in items), items[-1]


def refusal(client: Client, *argv: str) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        run(client, *argv)
    return caught.value


def until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + SECONDS
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.1)  # what a guest or another process did announces nothing


def blixard(
    node: DaemonProcess, *words: str, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(
        [sys.executable, "-m", "blixard.cli", *words],
        cwd=ROOT,
        env={**os.environ, "BLIXARD_ENDPOINT": node.endpoint},
        input=stdin,
        capture_output=True,
        timeout=SECONDS,
        check=False,
    )


def test_the_guests_own_addresses_are_in_the_status(client: Client) -> None:
    status = client.vm(NAME).status
    assert (status.agent_connected, status.addresses) == (True, ("10.0.2.15",))


def test_the_command_passes_everything_on(node: DaemonProcess, client: Client) -> None:
    script = "cat; uname -s; echo oops >&2; exit 9"
    done = blixard(node, "vm", "exec", NAME, "--", "sh", "-c", script, stdin=b"in\n")
    assert (done.returncode, done.stdout, done.stderr) == (9, b"in\nLinux\n", b"oops\n")
    missing = blixard(node, "vm", "exec", NAME, "--", "no-such-program")
    assert missing.returncode == 255
    assert b"has no program 'no-such-program'" in missing.stderr


def test_files_are_copied_by_the_command(node: DaemonProcess, tmp_path: Path) -> None:
    source, back = tmp_path / "source", tmp_path / "back"
    source.write_bytes(os.urandom(1_200_000))
    source.chmod(0o750)
    there = blixard(node, "vm", "cp", str(source), f"{NAME}:/root/")
    assert there.returncode == 0, there.stderr
    here = blixard(node, "vm", "cp", f"{NAME}:/root/source", str(back))
    assert here.returncode == 0, here.stderr
    assert back.read_bytes() == source.read_bytes()
    assert back.stat().st_mode & 0o777 == 0o750
    assert b"not verified" not in there.stderr + here.stderr


@pytest.mark.parametrize(
    "wire", [pytest.param("endpoint", marks=pytest.mark.long), "grpc_endpoint"]
)
def test_more_output_than_one_message_takes(node: DaemonProcess, client: Client, wire: str) -> None:
    with Client(endpoint=getattr(node, wire)) as other:
        out, last = run(other, "seq", "600000", timeout_seconds=100)
    assert (last.exit_code, out.count(b"\n"), out[-7:]) == (0, 600_000, b"600000\n")


def test_a_paused_guest_is_refused_and_its_command_goes_on(client: Client) -> None:
    items = client.exec_vm(NAME, ("sh", "-c", "echo on; sleep 3; echo > /root/went-on"))
    assert next(items).stdout == b"on\n"
    client.pause_vm(NAME)
    try:
        client.wait_vm(NAME, [WaitCondition.PAUSED])
        with pytest.raises(BlixardError) as caught:
            list(items)
        # The pause comes between two questions to the agent, or amid one.
        words = {Code.FAILED_PRECONDITION: "off or paused", Code.UNAVAILABLE: "did not answer"}
        assert words[caught.value.code] in caught.value.message
        assert "off or paused" in refusal(client, "true").message
    finally:
        client.resume_vm(NAME)
        client.wait_vm(NAME, [WaitCondition.RUNNING])
    until(lambda: _runs_again(client))
    until(lambda: run(client, "test", "-e", "/root/went-on")[1].exit_code == 0)


def test_an_agent_that_is_killed_leaves_the_outcome_open(client: Client) -> None:
    run(client, "ip", "addr", "add", "192.0.2.7/24", "dev", "eth0")
    error = refusal(client, "sh", "-c", "kill -9 $(pidof qemu-ga); sleep 5")
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")
    assert "may have been done" in error.message
    until(lambda: _runs_again(client))
    # That it came back is an event, at which its addresses are asked for anew.
    until(lambda: client.vm(NAME).status.addresses == ("10.0.2.15", "192.0.2.7"))


def _runs_again(client: Client) -> bool:
    try:
        return run(client, "echo", "back")[0] == b"back\n"
    except BlixardError as error:
        assert error.code in {Code.FAILED_PRECONDITION, Code.UNAVAILABLE}, error
        return False


def test_a_caller_who_hangs_up_amid_a_copy_leaves_the_old_file(
    node: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    source, big = tmp_path / "old", tmp_path / "big"
    source.write_bytes(b"old")
    client.copy_to_vm(source, NAME, "/root/copied")
    big.write_bytes(bytes(30_000_000))
    with _copying(node, big) as process:
        _begun(client)
        process.kill()
    until(lambda: b".blixard-" not in run(client, "ls", "-A", "/root")[0])
    assert run(client, "cat", "/root/copied")[0] == b"old"


def test_a_daemon_that_is_killed_amid_a_copy_leaves_the_old_file(
    node: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    big = tmp_path / "big"
    big.write_bytes(bytes(30_000_000))
    with _copying(node, big) as process:
        _begun(client)
        node.kill()
        told, _ = process.communicate(timeout=SECONDS)
    assert process.returncode != 0, "it must not be told that it is done"
    assert b"/root/copied (" not in told
    node.start()
    agent(client)
    assert run(client, "cat", "/root/copied")[0] == b"old"
    assert run(client, "sh", "-c", "rm /root/.blixard-*")[1].exit_code == 0


def _copying(node: DaemonProcess, source: Path) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-m", "blixard.cli", "vm", "cp", str(source), f"{NAME}:/root/copied"],
        cwd=ROOT,
        env={**os.environ, "BLIXARD_ENDPOINT": node.endpoint},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


def _begun(client: Client) -> None:
    """Wait until some of the copy is in the guest."""
    size = "cat /root/.blixard-* | wc -c"
    until(lambda: int(run(client, "sh", "-c", size)[0] or b"0") > 100_000)


STOP = """
agent=$(pidof qemu-ga)
(
    until grep -q '^State:.*T' "/proc/$agent/status"; do sleep 1; done
    echo AGENT-''STOPPED >/dev/ttyS0
) &
kill -STOP "$agent"
"""


def test_an_agent_that_hangs_holds_up_nobody(node: DaemonProcess, client: Client) -> None:
    client.create_vm(VmSpec(name="e2e-agent2", image="tiny-agent:1", vcpus=1, memory_mib=64))
    client.wait_vm("e2e-agent2", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    stopped = threading.Thread(target=refusal, args=(client, "sh", "-c", STOP))
    stopped.start()
    told = "AGENT-STOPPED"
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=told, timeout_seconds=SECONDS)
    failed: list[BlixardError] = []
    callers = [
        threading.Thread(target=lambda: failed.append(refusal(client, "true"))) for _ in range(3)
    ]
    for caller in callers:
        caller.start()
    rounds = 0
    while any(caller.is_alive() for caller in callers):
        assert client.vm(NAME).status.state is VmState.RUNNING
        assert client.vm("e2e-agent2").status.state is VmState.STOPPED
        client.start_vm("e2e-agent2")
        client.wait_vm("e2e-agent2", [WaitCondition.RUNNING], timeout_seconds=SECONDS)
        client.stop_vm("e2e-agent2", force=True)
        client.wait_vm("e2e-agent2", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
        rounds += any(caller.is_alive() for caller in callers)
    assert rounds, "another VM came and went only when they were done"
    stopped.join()
    assert len(failed) == 3
    assert {error.code for error in failed} == {Code.UNAVAILABLE}
    client.delete_vm("e2e-agent2", force=True)
    client.reset_vm(NAME)  # the way out of it
    until(lambda: _runs_again(client))


LIAR = r"""
port=$(grep -l org.qemu.guest_agent.0 /sys/class/virtio-ports/*/name)
port=/dev/$(basename "$(dirname "$port")")
for process in /proc/[0-9]*; do
    # The loop that starts qemu-ga again is its parent.
    case $(tr '\0' ' ' <"$process/cmdline" 2>/dev/null) in
    *qemu-ga*) kill -9 "$(awk '{print $4}' "$process/stat")" "${process##*/}" ;;
    esac
done
sleep 1
exec 3<>"$port"
while :; do
    read -r line <&3 || { sleep 1 && continue; } # the host is not at the other end yet
    case $line in
    *guest-sync*)
        id=$(echo "$line" | sed 's/.*"id": *\([0-9]*\).*/\1/')
        echo "{\"return\": $id}"
        ;;
    *get-interfaces*) LYING ;;
    *) echo '{"return": {"pid": "none"}}' ;;
    esac >&3
done
"""
INTERFACES = r"""awk 'BEGIN {
    printf "{\"return\": ["
    for (i = 0; i < COUNT; i++)
        printf "%s{\"name\": \"eth%d\", \"ip-addresses\": [{\"ip-address-type\": \"ipv4\"," \
            " \"ip-address\": \"ADDRESS\", \"prefix\": 24}]}", i ? ", " : "", i
    print "]}"
}'"""


@pytest.mark.parametrize(
    "lie",
    [
        pytest.param(
            INTERFACES.replace("COUNT", "10000").replace("ADDRESS", "192.0.2.66"),
            marks=pytest.mark.long,
        ),
        INTERFACES.replace("COUNT", "3").replace("ADDRESS", "<script>"),
        pytest.param(
            r"""dd if=/dev/zero bs=1048576 count=20 2>/dev/null | tr '\0' x""",
            marks=pytest.mark.long,
        ),
    ],
    ids=["interfaces", "addresses", "length"],
)
def test_an_agent_that_lies_harms_its_own_guest_alone(
    node: DaemonProcess, client: Client, tmp_path: Path, lie: str
) -> None:
    liar = tmp_path / "liar"
    liar.write_text(LIAR.replace("LYING", lie))
    client.copy_to_vm(liar, NAME, "/root/liar", mode=0o755)
    asked = node.log.count("did not tell its addresses")
    detached = "setsid sh /root/liar >/root/liar.log 2>&1 &"
    assert run(client, "sh", "-c", detached)[1].exit_code == 0
    until(lambda: _lies(client))
    # What is told of no card of the VM's is passed over; what cannot be read is logged.
    until(lambda: "ip-address" in lie or node.log.count("did not tell its addresses") > asked)
    status = client.vm(NAME).status
    assert status.state is VmState.RUNNING
    assert set(status.addresses) <= {"10.0.2.15", "192.0.2.7"}
    client.reset_vm(NAME)
    until(lambda: _runs_again(client))


def _lies(client: Client) -> bool:
    """Whether another agent has taken the place of the guest's own."""
    try:
        return not run(client, "true")
    except BlixardError as error:
        assert error.code in {Code.FAILED_PRECONDITION, Code.UNAVAILABLE}, error
        return "no guest agent is connected" not in error.message


def test_each_of_them_is_in_the_audit_log(client: Client) -> None:
    events = [event for event in client.audit_events(vm=NAME) if event.method.endswith("InVm")]
    assert ("command=seq",) in {event.fields for event in events}
    assert all("kill" not in repr(event) for event in events)
    assert client.verify_audit().whole
