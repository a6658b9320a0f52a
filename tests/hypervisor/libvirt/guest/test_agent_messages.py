"""What is said to a guest agent through libvirt, and how libvirt tells that it refused."""

from __future__ import annotations

import json

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.libvirt.guest.agent import (  # noqa: E402
    AGENT_COMMAND_FAILED,
    UNRESPONSIVE_CODES,
    encode_command,
    rejection_message,
)
from blixard.hypervisor.qga.session import MESSAGE_BYTES_MAX  # noqa: E402
from blixard.model.errors import BlixardError, Code  # noqa: E402

FILE = "failed to open file '/tmp/x': No such file or directory"


def failure(code: int, text: str) -> Exception:
    libvirt.virResetLastError()  # libvirtError prefers what the library said last in this thread
    error = libvirt.libvirtError(text)
    error.err = (code, libvirt.VIR_FROM_QEMU, text, libvirt.VIR_ERR_ERROR, None, None, None, -1, -1)
    return error


def test_a_message_is_ascii_and_says_the_same():
    arguments = {"path": "echo", "arg": ["grün", "日本", "a\nb"]}
    text = encode_command("guest-exec", arguments)
    assert text.isascii()
    assert json.loads(text) == {"execute": "guest-exec", "arguments": arguments}
    assert json.loads(encode_command("guest-info", {})) == {"execute": "guest-info"}


def test_what_fits_in_any_form_is_no_longer_refused_than_before():
    text = encode_command("guest-exec", {"path": "ü" * (MESSAGE_BYTES_MAX // 2 - 100)})
    assert len(text.encode()) <= MESSAGE_BYTES_MAX
    with pytest.raises(BlixardError, match="too long") as caught:
        encode_command("guest-exec", {"path": "ü" * (MESSAGE_BYTES_MAX // 2)})
    assert caught.value.code is Code.INVALID_ARGUMENT


@pytest.mark.parametrize(
    ("code", "text"),
    [
        (
            libvirt.VIR_ERR_INTERNAL_ERROR,
            "internal error: unable to execute QEMU agent command 'guest-file-open': ",
        ),
        (
            AGENT_COMMAND_FAILED,
            "guest agent command failed: unable to execute QEMU agent command 'guest-file-open': ",
        ),
        (
            libvirt.VIR_ERR_INTERNAL_ERROR,
            "Interner Fehler: Agent QEMU-befehl 'guest-file-open' kann nicht ausgeführt werden: ",
        ),
        (
            libvirt.VIR_ERR_INTERNAL_ERROR,
            "внутренняя ошибка: не удалось выполнить команду агента QEMU «guest-file-open»: ",
        ),
    ],
)
def test_a_refusal_is_told_in_the_agents_words(code: int, text: str):
    assert rejection_message(failure(code, text + FILE), "guest-file-open") == FILE


def test_other_failures_are_no_refusals():
    for code in (*UNRESPONSIVE_CODES, libvirt.VIR_ERR_OPERATION_INVALID, libvirt.VIR_ERR_RPC):
        assert rejection_message(failure(code, "about 'guest-exec': x"), "guest-exec") is None
    lost = failure(libvirt.VIR_ERR_INTERNAL_ERROR, "internal error: client socket is closed")
    assert rejection_message(lost, "guest-exec") is None


def test_an_agent_that_went_away_is_known_by_the_codes_of_old_and_new_versions():
    assert {86, 112} <= UNRESPONSIVE_CODES
