"""Encoding guest agent commands, and recognizing agent rejections in libvirt errors."""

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
    libvirt.virResetLastError()  # libvirtError prefers this thread's last error
    error = libvirt.libvirtError(text)
    error.err = (code, libvirt.VIR_FROM_QEMU, text, libvirt.VIR_ERR_ERROR, None, None, None, -1, -1)
    return error


def test_command_is_encoded_as_equivalent_ascii():
    arguments = {"path": "echo", "arg": ["grün", "日本", "a\nb"]}
    text = encode_command("guest-exec", arguments)
    assert text.isascii()
    assert json.loads(text) == {"execute": "guest-exec", "arguments": arguments}
    assert json.loads(encode_command("guest-info", {})) == {"execute": "guest-info"}


def test_non_ascii_command_is_refused_only_if_it_does_not_fit_as_utf8():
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
def test_rejection_is_reported_with_the_agents_message(code: int, text: str):
    assert rejection_message(failure(code, text + FILE), "guest-file-open") == FILE


def test_other_failures_are_not_rejections():
    for code in (*UNRESPONSIVE_CODES, libvirt.VIR_ERR_OPERATION_INVALID, libvirt.VIR_ERR_RPC):
        assert rejection_message(failure(code, "about 'guest-exec': x"), "guest-exec") is None
    lost = failure(libvirt.VIR_ERR_INTERNAL_ERROR, "internal error: client socket is closed")
    assert rejection_message(lost, "guest-exec") is None


def test_unresponsive_codes_cover_old_and_new_libvirt_versions():
    assert {86, 112} <= UNRESPONSIVE_CODES
