"""A daemon, libvirt and a real guest whose agent works, dies, hangs or sends invalid replies."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ExecInVmReply
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.waiting import wait_until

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
        wait_for_agent(client)
        yield client


def wait_for_agent(client: Client) -> None:
    client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=SECONDS)


def run(client: Client, *argv: str, **options: int) -> tuple[bytes, ExecInVmReply]:
    """Run a program in the guest, and return its output and the final reply."""
    items = list(client.exec_vm(NAME, argv, **options))
    return b"".join(item.stdout for item in items), items[-1]


def exec_error(client: Client, *argv: str) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        run(client, *argv)
    return caught.value


# poll, because no event reports the change


def blixard(
    node: DaemonProcess, *messages: str, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(
        [sys.executable, "-m", "blixard.cli", *messages],
        cwd=ROOT,
        env={**os.environ, "BLIXARD_ENDPOINT": node.endpoint},
        input=stdin,
        capture_output=True,
        timeout=SECONDS,
        check=False,
    )


def test_status_has_the_addresses_from_the_agent(client: Client) -> None:
    status = client.vm(NAME).status
    assert (status.agent_connected, status.addresses) == (True, ("10.0.2.15",))


def test_exec_passes_on_input_output_and_exit_code(node: DaemonProcess, client: Client) -> None:
    script = "cat; uname -s; echo oops >&2; exit 9"
    result = blixard(node, "vm", "exec", NAME, "--", "sh", "-c", script, stdin=b"in\n")
    assert (result.returncode, result.stdout, result.stderr) == (9, b"in\nLinux\n", b"oops\n")
    missing = blixard(node, "vm", "exec", NAME, "--", "no-such-program")
    assert missing.returncode == 255
    assert b"has no program 'no-such-program'" in missing.stderr


def test_cp_copies_a_file_in_both_directions(node: DaemonProcess, tmp_path: Path) -> None:
    source, back = tmp_path / "source", tmp_path / "back"
    source.write_bytes(os.urandom(1_200_000))
    source.chmod(0o750)
    copied_in = blixard(node, "vm", "cp", str(source), f"{NAME}:/root/")
    assert copied_in.returncode == 0, copied_in.stderr
    copied_out = blixard(node, "vm", "cp", f"{NAME}:/root/source", str(back))
    assert copied_out.returncode == 0, copied_out.stderr
    assert back.read_bytes() == source.read_bytes()
    assert back.stat().st_mode & 0o777 == 0o750
    assert b"not verified" not in copied_in.stderr + copied_out.stderr


@pytest.mark.parametrize(
    "endpoint_name", [pytest.param("endpoint", marks=pytest.mark.long), "grpc_endpoint"]
)
def test_output_larger_than_one_message_is_complete(
    node: DaemonProcess, client: Client, endpoint_name: str
) -> None:
    with Client(endpoint=getattr(node, endpoint_name)) as other:
        out, last = run(other, "seq", "600000", timeout_seconds=100)
    assert (last.exit_code, out.count(b"\n"), out[-7:]) == (0, 600_000, b"600000\n")


@pytest.mark.long
def test_pause_fails_exec_but_the_guest_command_continues(client: Client) -> None:
    items = client.exec_vm(NAME, ("sh", "-c", "echo on; sleep 3; echo > /root/went-on"))
    assert next(items).stdout == b"on\n"
    client.pause_vm(NAME)
    try:
        client.wait_vm(NAME, [WaitCondition.PAUSED])
        with pytest.raises(BlixardError) as caught:
            list(items)
        # The pause happens either between two requests to the agent, or during a request.
        messages = {
            Code.FAILED_PRECONDITION: "stopped or paused",
            Code.UNAVAILABLE: "did not respond",
        }
        assert messages[caught.value.code] in caught.value.message
        assert "stopped or paused" in exec_error(client, "true").message
    finally:
        client.resume_vm(NAME)
        client.wait_vm(NAME, [WaitCondition.RUNNING])
    wait_until(lambda: _can_exec(client))
    wait_until(lambda: run(client, "test", "-e", "/root/went-on")[1].exit_code == 0)


def test_killed_agent_leaves_the_outcome_unknown(client: Client) -> None:
    run(client, "ip", "addr", "add", "192.0.2.7/24", "dev", "eth0")
    error = exec_error(client, "sh", "-c", "kill -9 $(pidof qemu-ga); sleep 5")
    assert (error.code, error.field) == (Code.UNAVAILABLE, "agent")
    assert "may have been executed" in error.message
    wait_until(lambda: _can_exec(client))
    # The agent's reconnection is an event, which makes the daemon query the addresses again.
    wait_until(lambda: client.vm(NAME).status.addresses == ("192.0.2.7", "10.0.2.15"))


def _can_exec(client: Client) -> bool:
    try:
        return run(client, "echo", "back")[0] == b"back\n"
    except BlixardError as error:
        assert error.code in {Code.FAILED_PRECONDITION, Code.UNAVAILABLE}, error
        return False


@pytest.mark.long
def test_client_disconnect_during_a_copy_keeps_the_old_file(
    node: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    source, big = tmp_path / "old", tmp_path / "big"
    source.write_bytes(b"old")
    client.copy_to_vm(source, NAME, "/root/copied")
    big.write_bytes(bytes(30_000_000))
    with _start_copy(node, big) as process:
        _wait_for_partial_copy(client)
        process.kill()
    wait_until(lambda: b".blixard-" not in run(client, "ls", "-A", "/root")[0])
    assert run(client, "cat", "/root/copied")[0] == b"old"


@pytest.mark.long
def test_daemon_crash_during_a_copy_keeps_the_old_file(
    node: DaemonProcess, client: Client, tmp_path: Path
) -> None:
    big = tmp_path / "big"
    big.write_bytes(bytes(30_000_000))
    with _start_copy(node, big) as process:
        _wait_for_partial_copy(client)
        node.kill()
        output, _ = process.communicate(timeout=SECONDS)
    assert process.returncode != 0, "the copy must not report success"
    assert b"/root/copied (" not in output
    node.start()
    wait_for_agent(client)
    assert run(client, "cat", "/root/copied")[0] == b"old"
    assert run(client, "sh", "-c", "rm /root/.blixard-*")[1].exit_code == 0


def _start_copy(node: DaemonProcess, source: Path) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-m", "blixard.cli", "vm", "cp", str(source), f"{NAME}:/root/copied"],
        cwd=ROOT,
        env={**os.environ, "BLIXARD_ENDPOINT": node.endpoint},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


def _wait_for_partial_copy(client: Client) -> None:
    """Wait until some of the copy is in the guest."""
    size = "cat /root/.blixard-* | wc -c"
    wait_until(lambda: int(run(client, "sh", "-c", size)[0] or b"0") > 100_000)


STOP = """
agent=$(pidof qemu-ga)
(
    until grep -q '^State:.*T' "/proc/$agent/status"; do sleep 1; done
    echo AGENT-''STOPPED >/dev/ttyS0
) &
kill -STOP "$agent"
"""


@pytest.mark.long
def test_hung_agent_does_not_block_other_calls(node: DaemonProcess, client: Client) -> None:
    client.create_vm(VmSpec(name="e2e-agent2", image="tiny-agent:1", vcpus=1, memory_mib=64))
    client.wait_vm("e2e-agent2", [WaitCondition.STOPPED], timeout_seconds=SECONDS)
    stopped = threading.Thread(target=exec_error, args=(client, "sh", "-c", STOP))
    stopped.start()
    output = "AGENT-STOPPED"
    client.wait_vm(NAME, [WaitCondition.CONSOLE], console_text=output, timeout_seconds=SECONDS)
    failed: list[BlixardError] = []
    callers = [
        threading.Thread(target=lambda: failed.append(exec_error(client, "true"))) for _ in range(3)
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
    assert rounds, "the other VM could not be started and stopped while the calls hung"
    stopped.join()
    assert len(failed) == 3
    assert {error.code for error in failed} == {Code.UNAVAILABLE}
    client.delete_vm("e2e-agent2", force=True)
    client.reset_vm(NAME)  # recovers from the hung agent
    wait_until(lambda: _can_exec(client))


BOGUS_AGENT = r"""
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


@pytest.mark.long
@pytest.mark.parametrize(
    "reply",
    [
        INTERFACES.replace("COUNT", "10000").replace("ADDRESS", "192.0.2.66"),
        INTERFACES.replace("COUNT", "3").replace("ADDRESS", "<script>"),
        r"""dd if=/dev/zero bs=1048576 count=20 2>/dev/null | tr '\0' x""",
    ],
    ids=["interfaces", "addresses", "length"],
)
def test_invalid_agent_replies_affect_only_their_own_guest(
    node: DaemonProcess, client: Client, tmp_path: Path, reply: str
) -> None:
    script = tmp_path / "liar"
    script.write_text(BOGUS_AGENT.replace("LYING", reply))
    client.copy_to_vm(script, NAME, "/root/liar", mode=0o755)
    failures_before = node.log.count("did not report its IP addresses")
    detached = "setsid sh /root/liar >/root/liar.log 2>&1 &"
    assert run(client, "sh", "-c", detached)[1].exit_code == 0
    wait_until(lambda: _is_agent_replaced(client))
    # Addresses of interfaces that the VM does not have are ignored. Unreadable replies are logged.
    wait_until(
        lambda: (
            "ip-address" in reply
            or node.log.count("did not report its IP addresses") > failures_before
        )
    )
    status = client.vm(NAME).status
    assert status.state is VmState.RUNNING
    assert set(status.addresses) <= {"10.0.2.15", "192.0.2.7"}
    client.reset_vm(NAME)
    wait_until(lambda: _can_exec(client))


def _is_agent_replaced(client: Client) -> bool:
    """Return whether the bogus agent has replaced the guest's real agent."""
    try:
        return not run(client, "true")
    except BlixardError as error:
        assert error.code in {Code.FAILED_PRECONDITION, Code.UNAVAILABLE}, error
        return "no guest agent is connected" not in error.message


def test_exec_calls_are_audited_without_their_arguments(client: Client) -> None:
    events = [event for event in client.audit_events(vm=NAME) if event.method.endswith("InVm")]
    assert ("command=seq",) in {event.fields for event in events}
    assert all("kill" not in repr(event) for event in events)
    assert client.verify_audit().whole
