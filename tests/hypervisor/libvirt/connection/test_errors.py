from __future__ import annotations

import errno

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.libvirt.connection.errors import (  # noqa: E402
    is_no_domain,
    is_no_snapshot,
    is_wrong_state,
    translate,
)
from blixard.hypervisor.libvirt.migration.source import is_aborted  # noqa: E402
from blixard.model.errors import Code  # noqa: E402


def failure(
    code: int, message: str = "it failed", domain: int = libvirt.VIR_FROM_QEMU, number: int = -1
):
    error = libvirt.libvirtError(message)
    error.err = (code, domain, message, libvirt.VIR_ERR_ERROR, None, None, None, number, -1)
    return error


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (failure(libvirt.VIR_ERR_NO_DOMAIN), Code.NOT_FOUND),
        (failure(libvirt.VIR_ERR_OPERATION_INVALID), Code.FAILED_PRECONDITION),
        (failure(libvirt.VIR_ERR_CONFIG_UNSUPPORTED), Code.UNSUPPORTED),
        (failure(libvirt.VIR_ERR_NO_CONNECT), Code.UNAVAILABLE),
        (failure(libvirt.VIR_ERR_OPERATION_TIMEOUT), Code.UNAVAILABLE),
        (
            failure(libvirt.VIR_ERR_INTERNAL_ERROR, "closed", libvirt.VIR_FROM_RPC),
            Code.UNAVAILABLE,
        ),
        (
            failure(libvirt.VIR_ERR_SYSTEM_ERROR, "no socket", libvirt.VIR_FROM_RPC),
            Code.UNAVAILABLE,
        ),
        (failure(libvirt.VIR_ERR_SYSTEM_ERROR, "no such file"), Code.FAILED_PRECONDITION),
        (failure(libvirt.VIR_ERR_AUTH_FAILED, "no", libvirt.VIR_FROM_RPC), Code.PERMISSION_DENIED),
        (
            failure(
                libvirt.VIR_ERR_INTERNAL_ERROR,
                "cannot set up guest memory 'pc.ram': Cannot allocate memory",
            ),
            Code.RESOURCE_EXHAUSTED,
        ),
        (
            failure(libvirt.VIR_ERR_SYSTEM_ERROR, "write: No space left on device"),
            Code.RESOURCE_EXHAUSTED,
        ),
        (
            failure(
                libvirt.VIR_ERR_SYSTEM_ERROR,
                "Auf dem Gerät ist kein Speicherplatz mehr verfügbar",
                number=errno.ENOSPC,
            ),
            Code.RESOURCE_EXHAUSTED,
        ),
        (failure(libvirt.VIR_ERR_XML_ERROR), Code.INTERNAL),
        (failure(999_999), Code.INTERNAL),
    ],
)
def test_libvirt_errors_map_to_codes(error, code: Code):
    translated = translate(error, "start it")
    assert translated.code is code
    assert translated.message.startswith("libvirt could not start it: ")
    assert (translated.retry_after is not None) == (code is Code.UNAVAILABLE)


@pytest.mark.parametrize(
    ("text", "is_about_tc"),
    [
        ("Child process (tc qdisc add dev vnet0 parent 1:1 sfq) unexpected exit status 2", True),
        ("Cannot find 'tc' in path: No such file or directory", True),
        ("cannot execute binary /usr/sbin/tc: No such file or directory", True),
        ("domain 'tc' is already running", False),
    ],
)
def test_failure_of_tc_names_what_the_network_limit_needs(text: str, is_about_tc: bool):
    libvirt.virResetLastError()
    translated = translate(failure(libvirt.VIR_ERR_INTERNAL_ERROR, text), "start it")
    assert text in translated.message
    assert ("iproute2" in translated.message) == is_about_tc
    assert (translated.code is Code.FAILED_PRECONDITION) == is_about_tc


def test_an_error_without_details_is_internal():
    libvirt.virResetLastError()  # otherwise the error inherits this thread's previous details
    assert translate(libvirt.libvirtError("x"), "do it").code is Code.INTERNAL


def test_messages_are_one_short_line():
    # libvirtError prefers the last error that the library raised in this thread.
    libvirt.virResetLastError()
    long = failure(libvirt.VIR_ERR_INTERNAL_ERROR, "first\nsecond\n" + "x" * 5000)
    message = translate(long, "do it").message
    assert "first second" in message
    assert len(message) < 1100


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (libvirt.VIR_ERR_NO_DOMAIN, is_no_domain),
        (libvirt.VIR_ERR_NO_DOMAIN_SNAPSHOT, is_no_snapshot),
        (libvirt.VIR_ERR_OPERATION_INVALID, is_wrong_state),
    ],
)
def test_each_error_predicate_matches_only_its_code(code, kind):
    kinds = (is_no_domain, is_no_snapshot, is_wrong_state)
    assert [predicate for predicate in kinds if predicate(failure(code))] == [kind]


def test_abort_during_the_switchover_is_recognized_as_an_abort() -> None:
    refused = (
        "internal error: unable to execute QEMU command 'migrate-continue': "
        "Migration not in expected state: cancelled"
    )
    assert is_aborted(failure(libvirt.VIR_ERR_INTERNAL_ERROR, refused))
    assert is_aborted(failure(libvirt.VIR_ERR_OPERATION_ABORTED))
    assert not is_aborted(failure(libvirt.VIR_ERR_INTERNAL_ERROR, "the monitor was closed"))
