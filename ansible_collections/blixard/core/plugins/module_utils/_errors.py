# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Defines ApiError, and converts API and connection failures to messages for the playbook user."""

from __future__ import annotations

import getpass
import re
import socket
import ssl
from contextlib import contextmanager

from ansible_collections.blixard.core.plugins.module_utils._options import option_of, with_options

_CREATABLE_FIELDS = re.compile(
    r"name|image|pool|(from_)?snapshot|clone_of"
    r"|spec\.(name|image|cdrom|drivers|pool|devices|security_groups|disks\[[0-9]+\]\.volume|nics\[[0-9]+\]\.network)"
)
"""Fields that name resources a task can create, such as VMs, images, volumes, networks and device classes."""


class ApiError(Exception):
    """An error with the API's code and field.

    :param code: a code of the HTTP API (``invalid_argument``, ``unavailable``, ...).
    :param message: one sentence, which must not contain a secret.
    :param field: dotted path of the request field, or the name of the option.
    :param retry_after: seconds to wait before a retry, or None.
    :param endpoint: the endpoint that failed; empty for a local error.
    :param try_next_endpoint: whether another endpoint may succeed.
    :param transient: whether a retry at the same endpoint may succeed.
    :param reason: the daemon's machine-readable cause of the error; empty if it gave none.
    """

    def __init__(
        self,
        code,
        message,
        field="",
        retry_after=None,
        endpoint="",
        try_next_endpoint=False,
        transient=False,
        reason="",
    ):
        super().__init__(message)
        self.code = code
        self.message = message
        self.field = field
        self.option = option_of(field)
        self.retry_after = retry_after
        self.endpoint = endpoint
        self.try_next_endpoint = try_next_endpoint
        self.transient = transient
        self.reason = reason
        self.partial = {}

    def __str__(self):
        return "{0}: {1}".format(self.field, self.message) if self.field else self.message

    def with_partial(self, result):
        """Add the task's result so far to `partial` and return this error."""
        self.partial = dict(result, **self.partial)
        return self

    def task_message(self):
        """Format the error with the task's option name instead of the API field."""
        message = with_options(self.message)
        return "{0}: {1}".format(self.option, message) if self.option else message

    def check_mode_result(self, subject):
        """Return the check mode result for `subject` when a resource is missing that an earlier task may create.

        :raises ApiError: this error, if it is not about such a resource.
        """
        if self.code != "not_found" or not _CREATABLE_FIELDS.fullmatch(self.field):
            raise self
        warning = "{0}: {1}. Check mode assumes that an earlier task creates it"
        return {
            "changed": True,
            "msg": "{0} would be changed once the resources that it needs exist".format(subject),
            "warnings": [warning.format(subject, self.task_message())],
        }

    def result(self):
        """Return the failed task result, including the work done before the failure (`partial`)."""
        error = {
            "code": self.code,
            "message": self.message,
            "field": self.field,
            "retry_after": self.retry_after,
            "endpoint": self.endpoint,
        }
        if self.reason:
            error["reason"] = self.reason
        return dict(self.partial, failed=True, msg=self.task_message(), error=error)


@contextmanager
def map_error_fields(options):
    """Make errors in this block name an option. `options` maps API fields to option names."""
    try:
        yield
    except ApiError as error:
        error.option = options.get(error.field, error.option)
        raise


def from_reply(status, payload, endpoint):
    """Return the ApiError for a non-200 reply. `payload` is the decoded body, or None."""
    body = payload.get("error") if isinstance(payload, dict) else None
    if not isinstance(body, dict):
        gone = status in (502, 503, 504)
        return ApiError(
            "unavailable" if gone else "internal",
            "HTTP {0} without a Blixard error from {1}".format(status, endpoint),
            endpoint=endpoint,
            try_next_endpoint=gone,
            transient=gone,
        )
    unavailable = body.get("code") == "unavailable"
    rate_limited = body.get("code") == "resource_exhausted" and body.get("retry_after") is not None
    return ApiError(
        str(body.get("code", "internal")),
        str(body.get("message", "")),
        field=str(body.get("field") or ""),
        retry_after=body.get("retry_after"),
        endpoint=endpoint,
        try_next_endpoint=unavailable,
        transient=unavailable or rate_limited,
        reason=str(body.get("reason") or ""),
    )


def from_unix(error, path, endpoint):
    """Return the ApiError for a failed or lost Unix socket connection."""
    if isinstance(error, FileNotFoundError):
        message = (
            "there is no API socket at {0}: is blixardd running on this host? "
            "(systemctl status blixardd)".format(path)
        )
        return ApiError("unavailable", message, endpoint=endpoint, try_next_endpoint=True)
    if isinstance(error, PermissionError):
        message = (
            "user {0} has no permission to open {1}: "
            "add the user to group blixard, or run the task with become".format(_user_name(), path)
        )
        return ApiError("permission_denied", message, endpoint=endpoint, try_next_endpoint=True)
    if isinstance(error, ConnectionRefusedError):
        message = "connection to {0} refused: blixardd is not running".format(path)
        return ApiError("unavailable", message, endpoint=endpoint, try_next_endpoint=True, transient=True)
    return connection_error(error, endpoint)


def from_tls(error, endpoint):
    """Return the ApiError for a failed or lost HTTPS connection."""
    if isinstance(error, ssl.SSLCertVerificationError):
        message = (
            "the certificate of {0} is not trusted ({1}): "
            "set ca_file or BLIXARD_CA_FILE to the cluster's CA certificate".format(endpoint, error.verify_message)
        )
        return ApiError("unauthenticated", message, endpoint=endpoint, try_next_endpoint=True)
    if isinstance(error, socket.timeout):
        return connection_error(TimeoutError(0, "timed out while connecting"), endpoint)
    if isinstance(error, socket.gaierror):
        message = "cannot resolve the host name in {0}: {1}".format(endpoint, error.strerror)
        return ApiError("unavailable", message, endpoint=endpoint, try_next_endpoint=True)
    return connection_error(error, endpoint)


def connection_error(error, endpoint):
    """Return the ApiError for a transient connection failure."""
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return ApiError(
        "unavailable",
        "the connection to {0} failed: {1}".format(endpoint, reason),
        endpoint=endpoint,
        try_next_endpoint=True,
        transient=True,
    )


def timeout_error(endpoint, seconds):
    """Return the ApiError for a reply that timed out. The outcome of the call is unknown."""
    message = "no reply from {0} within {1:g} s".format(endpoint, seconds)
    return ApiError("deadline_exceeded", message, endpoint=endpoint)


def _user_name():
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # a uid without a passwd entry, as in containers
        return "(unnamed)"
