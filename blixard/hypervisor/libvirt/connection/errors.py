"""Translates libvirtError to BlixardError. Source: libvirt's virterror.h."""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Callable

import libvirt

from blixard.hypervisor.contract.io_limits import traffic_control_error
from blixard.model.errors import BlixardError, Code, Reason

RETRY_AFTER_SECONDS = 1.0
_MESSAGE_CHARACTERS = 1000

_CODES = {
    libvirt.VIR_ERR_NO_DOMAIN: Code.NOT_FOUND,
    libvirt.VIR_ERR_DOM_EXIST: Code.ALREADY_EXISTS,
    libvirt.VIR_ERR_NO_MEMORY: Code.RESOURCE_EXHAUSTED,
    libvirt.VIR_ERR_OPERATION_INVALID: Code.FAILED_PRECONDITION,
    libvirt.VIR_ERR_RESOURCE_BUSY: Code.UNAVAILABLE,
    libvirt.VIR_ERR_OPERATION_TIMEOUT: Code.UNAVAILABLE,
    libvirt.VIR_ERR_OPERATION_ABORTED: Code.UNAVAILABLE,
    libvirt.VIR_ERR_AGENT_UNRESPONSIVE: Code.UNAVAILABLE,
    libvirt.VIR_ERR_NO_CONNECT: Code.UNAVAILABLE,
    libvirt.VIR_ERR_INVALID_CONN: Code.UNAVAILABLE,
    libvirt.VIR_ERR_RPC: Code.UNAVAILABLE,
    libvirt.VIR_ERR_NO_SUPPORT: Code.UNSUPPORTED,
    libvirt.VIR_ERR_CONFIG_UNSUPPORTED: Code.UNSUPPORTED,
    libvirt.VIR_ERR_OPERATION_UNSUPPORTED: Code.UNSUPPORTED,
    libvirt.VIR_ERR_ARGUMENT_UNSUPPORTED: Code.UNSUPPORTED,
    libvirt.VIR_ERR_ACCESS_DENIED: Code.PERMISSION_DENIED,
    libvirt.VIR_ERR_AUTH_FAILED: Code.PERMISSION_DENIED,
    libvirt.VIR_ERR_AUTH_CANCELLED: Code.PERMISSION_DENIED,
    libvirt.VIR_ERR_AUTH_UNAVAILABLE: Code.PERMISSION_DENIED,
    libvirt.VIR_ERR_OPERATION_DENIED: Code.PERMISSION_DENIED,
}

# libvirt's transport layers. Any error from them means that the connection failed.
_CONNECTION_DOMAINS = (libvirt.VIR_FROM_RPC, libvirt.VIR_FROM_REMOTE)

_CONNECTION_LOST_CODES = {
    libvirt.VIR_ERR_NO_CONNECT,
    libvirt.VIR_ERR_INVALID_CONN,
    libvirt.VIR_ERR_RPC,
}

# Generic codes, which indicate a problem with the host's state and not with the request.
_GENERAL_CODES = {
    libvirt.VIR_ERR_SYSTEM_ERROR: Code.FAILED_PRECONDITION,
    libvirt.VIR_ERR_OPERATION_FAILED: Code.FAILED_PRECONDITION,
}

_EXHAUSTION_ERRORS = (errno.ENOMEM, errno.ENOSPC, errno.EDQUOT, errno.EMFILE)
# When QEMU fails to start, the cause is available only as message text, so the strerror texts are
# matched. QEMU's messages are always in English, because libvirt starts QEMU in the C locale.
# libvirt's own errors are localized, but carry the errno.
_EXHAUSTION_TEXTS = tuple(os.strerror(number) for number in _EXHAUSTION_ERRORS)

_LOCK_ERROR_TEXT = "Is another process using the image"

# libvirt runs tc to enforce a network rate limit, and has no error code for a failure of tc. The
# message contains the command that failed, or the name of the missing program.
_TC_COMMAND = re.compile(r"\btc (?:qdisc|class|filter) add |bin/tc\b|'tc' in path")


def is_connection_lost(error: libvirt.libvirtError) -> bool:
    """Return whether the connection failed, as opposed to the specific call."""
    return (
        error.get_error_domain() in _CONNECTION_DOMAINS
        or error.get_error_code() in _CONNECTION_LOST_CODES
    )


def is_no_domain(error: libvirt.libvirtError) -> bool:
    """Return whether the domain does not exist."""
    return bool(error.get_error_code() == libvirt.VIR_ERR_NO_DOMAIN)


def is_no_network(error: libvirt.libvirtError) -> bool:
    """Return whether the network does not exist, or libvirt has no network support."""
    return error.get_error_code() in {libvirt.VIR_ERR_NO_NETWORK, libvirt.VIR_ERR_NO_SUPPORT}


def is_no_port(error: libvirt.libvirtError) -> bool:
    """Return whether the port of a network does not exist."""
    return bool(error.get_error_code() == libvirt.VIR_ERR_NO_NETWORK_PORT)


def is_no_metadata(error: libvirt.libvirtError) -> bool:
    """Return whether the domain lacks the requested metadata element."""
    return bool(error.get_error_code() == libvirt.VIR_ERR_NO_DOMAIN_METADATA)


def is_no_snapshot(error: libvirt.libvirtError) -> bool:
    """Return whether the snapshot does not exist."""
    return bool(error.get_error_code() == libvirt.VIR_ERR_NO_DOMAIN_SNAPSHOT)


def is_wrong_state(error: libvirt.libvirtError) -> bool:
    """Return whether the domain's state, such as off or already active, forbids the call."""
    return bool(error.get_error_code() == libvirt.VIR_ERR_OPERATION_INVALID)


def is_traffic_control_failure(error: libvirt.libvirtError) -> bool:
    """Return whether the host lacks tc, or the kernel refused a command of tc."""
    return _TC_COMMAND.search(str(error)) is not None


class suppress_errors:  # noqa: N801 - used like contextlib.suppress
    """Suppresses the libvirt errors that match a predicate, such as `is_no_domain`."""

    def __init__(self, *predicates: Callable[[libvirt.libvirtError], bool]) -> None:
        self._predicates = predicates

    def __enter__(self) -> None:
        """Do nothing."""

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        return isinstance(error, libvirt.libvirtError) and any(
            matches(error) for matches in self._predicates
        )


def translate(error: libvirt.libvirtError, operation: str) -> BlixardError:
    """Return the BlixardError for a failed call. The caller chains the cause."""
    message = " ".join(str(error).split())[:_MESSAGE_CHARACTERS]
    if is_traffic_control_failure(error):
        return traffic_control_error(f"libvirt could not {operation}: {message}")
    code = _error_code(error, message)
    return BlixardError(
        code,
        f"libvirt could not {operation}: {message}",
        retry_after=RETRY_AFTER_SECONDS if code is Code.UNAVAILABLE else None,
        reason=Reason.DISK_LOCKED if _LOCK_ERROR_TEXT in message else "",
    )


def _error_code(error: libvirt.libvirtError, message: str) -> Code:
    number = error.get_error_code()
    failed_call = number == libvirt.VIR_ERR_SYSTEM_ERROR
    if failed_call and error.get_int1() in _EXHAUSTION_ERRORS:
        return Code.RESOURCE_EXHAUSTED
    if any(text in message for text in _EXHAUSTION_TEXTS):
        return Code.RESOURCE_EXHAUSTED
    if _LOCK_ERROR_TEXT in message:
        # A locked disk image is a retryable error, because an NFS server keeps the locks of a host
        # for a while after that host has lost power.
        return Code.UNAVAILABLE
    code = _CODES.get(number)
    if code is not None:
        return code
    if is_connection_lost(error):
        return Code.UNAVAILABLE
    return _GENERAL_CODES.get(number, Code.INTERNAL)
