# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""What can go wrong between a task and the API, in words for the person who runs the play."""

from __future__ import annotations

import getpass
import re
import socket
import ssl
from contextlib import contextmanager

from ansible_collections.blixard.core.plugins.module_utils._options import option_of, with_options

_BROUGHT = re.compile(r"name|(from_)?snapshot|clone_of|spec\.(name|image|cdrom|disks\[[0-9]+\]\.volume)")
"""Fields that name what a task can make: VMs, snapshots, images and volumes."""


class ApiError(Exception):
    """An error with the API's code and field.

    :param code: a code of the HTTP API (``invalid_argument``, ``unavailable``, ...).
    :param message: one sentence; never a secret.
    :param field: dotted path of the request field or the name of the option concerned.
    :param retry_after: seconds after which a retry makes sense, or None.
    :param endpoint: who said so; empty when nobody was asked.
    :param elsewhere: another endpoint may do better.
    :param transient: the same endpoint may do better in a moment.
    """

    def __init__(
        self,
        code,
        message,
        field="",
        retry_after=None,
        endpoint="",
        elsewhere=False,
        transient=False,
    ):
        super().__init__(message)
        self.code = code
        self.message = message
        self.field = field
        self.option = option_of(field)
        self.retry_after = retry_after
        self.endpoint = endpoint
        self.elsewhere = elsewhere
        self.transient = transient
        self.partial = {}

    def __str__(self):
        return "{0}: {1}".format(self.field, self.message) if self.field else self.message

    def after(self, result):
        """This error, with the task's result so far as its `partial`."""
        self.partial = dict(result, **self.partial)
        return self

    def for_task(self):
        """The error as text that names the task's option, not the API's field."""
        message = with_options(self.message)
        return "{0}: {1}".format(self.option, message) if self.option else message

    def foreseen(self, subject):
        """What check mode says of `subject` where something is missing that an earlier task would
        have brought, had it done more than say so. :raises ApiError: this one, where it is another.
        """
        if self.code != "not_found" or not _BROUGHT.fullmatch(self.field):
            raise self
        warning = "{0}: {1}. Check mode takes it that a task before this one brings that"
        return {
            "changed": True,
            "msg": "{0} would be changed, once there is what it needs".format(subject),
            "warnings": [warning.format(subject, self.for_task())],
        }

    def result(self):
        """The task result of this failure, with what had been done before it (`partial`)."""
        error = {
            "code": self.code,
            "message": self.message,
            "field": self.field,
            "retry_after": self.retry_after,
            "endpoint": self.endpoint,
        }
        return dict(self.partial, failed=True, msg=self.for_task(), error=error)


@contextmanager
def naming(options):
    """Errors in this block name the option that `options` has for their field."""
    try:
        yield
    except ApiError as error:
        error.option = options.get(error.field, error.option)
        raise


def from_reply(status, payload, endpoint):
    """The ApiError of a reply that is not 200. `payload` is its decoded body or None."""
    body = payload.get("error") if isinstance(payload, dict) else None
    if not isinstance(body, dict):
        gone = status in (502, 503, 504)
        return ApiError(
            "unavailable" if gone else "internal",
            "HTTP {0} without a Blixard error from {1}".format(status, endpoint),
            endpoint=endpoint,
            elsewhere=gone,
            transient=gone,
        )
    unavailable = body.get("code") == "unavailable"
    too_often = body.get("code") == "resource_exhausted" and body.get("retry_after") is not None
    return ApiError(
        str(body.get("code", "internal")),
        str(body.get("message", "")),
        field=str(body.get("field") or ""),
        retry_after=body.get("retry_after"),
        endpoint=endpoint,
        elsewhere=unavailable,
        transient=unavailable or too_often,
    )


def from_unix(error, path, endpoint):
    """The ApiError of a Unix socket that could not be opened, or was lost."""
    if isinstance(error, FileNotFoundError):
        message = (
            "there is no API socket at {0}: is blixardd running on this host? "
            "(systemctl status blixardd)".format(path)
        )
        return ApiError("unavailable", message, endpoint=endpoint, elsewhere=True)
    if isinstance(error, PermissionError):
        message = (
            "user {0} may not open {1}: add the user to group blixard, "
            "or run the task with become".format(_user(), path)
        )
        return ApiError("permission_denied", message, endpoint=endpoint, elsewhere=True)
    if isinstance(error, ConnectionRefusedError):
        message = "nobody listens on {0}: blixardd is not running".format(path)
        return ApiError("unavailable", message, endpoint=endpoint, elsewhere=True, transient=True)
    return lost(error, endpoint)


def from_tls(error, endpoint):
    """The ApiError of an HTTPS endpoint that could not be reached, or was lost."""
    if isinstance(error, ssl.SSLCertVerificationError):
        message = (
            "the certificate of {0} is not trusted ({1}): give the cluster's CA with ca_file "
            "or BLIXARD_CA_FILE".format(endpoint, error.verify_message)
        )
        return ApiError("unauthenticated", message, endpoint=endpoint, elsewhere=True)
    if isinstance(error, socket.timeout):
        return lost(TimeoutError(0, "it did not open in time"), endpoint)
    if isinstance(error, socket.gaierror):
        message = "the name in {0} is not known: {1}".format(endpoint, error.strerror)
        return ApiError("unavailable", message, endpoint=endpoint, elsewhere=True)
    return lost(error, endpoint)


def lost(error, endpoint):
    """The ApiError of a connection that failed for a reason that may pass."""
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return ApiError(
        "unavailable",
        "the connection to {0} failed: {1}".format(endpoint, reason),
        endpoint=endpoint,
        elsewhere=True,
        transient=True,
    )


def late(endpoint, seconds):
    """The ApiError of a reply that did not come in time: the outcome is unknown."""
    message = "no reply from {0} within {1:g} s".format(endpoint, seconds)
    return ApiError("deadline_exceeded", message, endpoint=endpoint)


def _user():
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # a uid without a passwd entry, as in containers
        return "(unnamed)"
