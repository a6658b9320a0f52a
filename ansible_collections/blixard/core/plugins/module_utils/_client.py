# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Blixard API client with retries and failover between endpoints."""

from __future__ import annotations

import copy
import http.client
import json
import os
import random
import socket
import time
import uuid
from itertools import count
from urllib.parse import quote

from ansible_collections.blixard.core.plugins.module_utils._errors import (
    ApiError,
    from_reply,
    timeout_error,
    connection_error,
)
from ansible_collections.blixard.core.plugins.module_utils._http import (
    is_open,
    open_connection,
    parse_endpoints,
    set_timeout,
    upload,
)

USER_AGENT = "blixard.core/0.20.0"
INITIAL_BACKOFF_SECONDS = 0.1
MAX_BACKOFF_SECONDS = 5.0
CONNECT_SECONDS = 5.0
TRANSFER_SECONDS = 86400.0
"""Streams and uploads are bounded by an idle timeout. This limit only prevents endless retries."""
READ_BYTES = 65536
UPLOAD_IDLE_TIMEOUT_SECONDS = 300.0
"""Idle timeout. The reply to an upload comes after the node has written the image durably."""


def new_request_id():
    """Return a version 7 UUID (RFC 9562, 5.7): 48 bits of Unix milliseconds, then random bits."""
    value = (int(time.time() * 1000) & ((1 << 48) - 1)) << 80
    value |= int.from_bytes(os.urandom(10), "big")
    value = value & ~(0xF << 76) | 0x7 << 76
    value = value & ~(0x3 << 62) | 0x2 << 62
    return str(uuid.UUID(int=value))


class Client:
    """Calls the first endpoint that responds, and keeps one persistent connection per endpoint.

    All attempts of a call carry the same request ID, which makes writes idempotent. After a lost reply, the call can be
    retried safely at any endpoint.

    :param endpoints: addresses (see _address), in order of preference.
    :param token: API token, which applies on every endpoint.
    :param caller: the caller's self-declared name for the audit log.
    :param timeout: seconds for one call, including all attempts.
    :param retries: additional rounds over the endpoints after the first.
    :raises ApiError: invalid_argument from the constructor, with the option as its field.
    """

    def __init__(self, endpoints, token=None, ca_file=None, timeout=30.0, retries=5, caller=None):
        self.endpoints = parse_endpoints(endpoints)
        if timeout <= 0:
            raise ApiError("invalid_argument", "must be more than 0 s", field="timeout")
        if retries < 0:
            raise ApiError("invalid_argument", "must be 0 or more", field="retries")
        self.timeout = timeout
        self._token = _validate_token(token)
        self._caller = _validate_caller(caller)
        self._ca_file = ca_file
        self._retries = retries
        self._connections = {}
        self._responsive = set()
        self._reached = set()
        self._token_applies = set()

    def call(self, method, request, timeout=None):
        """Call a unary method and return the reply. `method` is ``Service/Method``; `timeout` is in seconds."""
        body = json.dumps(request).encode("utf-8")

        def attempt(connection, headers, endpoint):
            response = _post(connection, method, headers, body)
            return _read_reply(response, endpoint)

        return self._run(attempt, self.timeout if timeout is None else timeout)

    def stream_last(self, method, request, idle_timeout=None):
        """Return the last item of a server stream. `idle_timeout` is the idle timeout in seconds."""
        return self.stream(method, request, _last_item, idle_timeout)

    def stream(self, method, request, consume, idle_timeout=None, once=False):
        """Pass the items of a server stream to `consume` and return its result. Each attempt calls `consume` again.

        :param idle_timeout: maximum seconds between two items.
        :param once: never retry a request that may have been executed.
        """
        body = json.dumps(request).encode("utf-8")

        def attempt(connection, headers, endpoint):
            headers.pop("Blixard-Timeout")
            set_timeout(connection, self.timeout if idle_timeout is None else idle_timeout)
            response = _post(connection, method, headers, body)
            if response.status != 200:
                return _read_reply(response, endpoint)
            try:
                return consume(_stream_items(response, endpoint))
            finally:
                if not response.isclosed():
                    connection.close()

        return self._run(_at_most_once(attempt) if once else attempt, TRANSFER_SECONDS)

    def upload(self, method, request, path, size, offset=0, idle_timeout=UPLOAD_IDLE_TIMEOUT_SECONDS, sparse=False):
        """Send `request` and the file `path` of `size` bytes, starting at `offset`. Return the reply.

        :param idle_timeout: idle timeout in seconds.
        :param sparse: omit the zeros, which only ImportVm supports.
        :raises ApiError: as `call` does, or with field ``path`` if the file changed during the upload.
        """
        target = "{0}?request={1}".format(method, quote(json.dumps(request), safe=""))

        def attempt(connection, headers, endpoint):
            headers.pop("Blixard-Timeout")
            headers["Content-Type"] = "application/octet-stream"
            set_timeout(connection, max(self.timeout, idle_timeout))
            response = upload(connection, "/v1/" + target, headers, path, size, offset, sparse)
            try:
                return _read_reply(response, endpoint)
            finally:
                if response.status != 200:
                    connection.close()

        return self._run(attempt, TRANSFER_SECONDS)

    def for_thread(self):
        """Return a client with the same settings and its own connections. Threads cannot share a client."""
        other = copy.copy(self)
        other._connections = {}
        return other

    def close(self):
        """Close the persistent connections. The client can be used again."""
        while self._connections:
            self._connections.popitem()[1].close()

    def _run(self, attempt, timeout):
        deadline = time.monotonic() + timeout
        request_id = new_request_id()
        for round_number in count():
            errors = []
            for endpoint in self._ordered_endpoints():
                try:
                    return self._attempt(attempt, endpoint, request_id, deadline, timeout)
                except ApiError as error:
                    if not error.try_next_endpoint and not error.transient:
                        raise
                    errors.append(error)
            failure = _combine_errors(errors)
            pause = _backoff_seconds(round_number, failure.retry_after)
            last = round_number >= self._retries
            if failure.code == "resource_exhausted":
                # Other workers with this token can win the rate limit any number of times.
                pause = max(pause, _backoff_seconds(round_number, None))
                last = not self._retries
            if last or not failure.transient or time.monotonic() + pause >= deadline:
                raise failure
            time.sleep(pause)

    def _ordered_endpoints(self):
        """Return the endpoints, responsive ones first, so that a dead endpoint costs its connect time only once."""
        return sorted(self.endpoints, key=lambda endpoint: endpoint.text not in self._responsive)

    def _attempt(self, attempt, endpoint, request_id, deadline, timeout):
        left = deadline - time.monotonic()
        if left <= 0:
            raise timeout_error(endpoint.text, timeout)
        connection = self._connections.get(endpoint.text)
        reused = connection is not None and is_open(connection)
        if not reused:
            if connection is not None:
                connection.close()
            connection = self._connect(endpoint, min(left, CONNECT_SECONDS))
        set_timeout(connection, left)
        try:
            self._check_token_applies(connection, endpoint, left)
            result = attempt(connection, self._headers(endpoint, request_id, left), endpoint.text)
        except ApiError as error:
            if not error.endpoint:  # a local error, so the connection's state is unknown
                self._drop(endpoint)
            elif error.code == "unauthenticated" and not self._token:
                error.message += "; set token or BLIXARD_TOKEN"
            elif error.code == "unauthenticated" and endpoint.scheme != "https":
                error.message += "; get a new token, or omit token and unset BLIXARD_TOKEN to act as an administrator"
            raise
        except socket.timeout as error:
            self._drop(endpoint)
            raise timeout_error(endpoint.text, connection.timeout) from error
        except (OSError, http.client.HTTPException) as error:
            self._drop(endpoint)
            if reused and isinstance(error, ConnectionError):
                # The server had closed the idle connection: not a failure of this call.
                return self._attempt(attempt, endpoint, request_id, deadline, timeout)
            raise connection_error(error, endpoint.text) from error
        except BaseException:  # an interrupted exchange leaves an unread reply on the connection
            self._drop(endpoint)
            raise
        self._responsive.add(endpoint.text)
        self._reached.add(endpoint.text)
        return result

    def _check_token_applies(self, connection, endpoint, left):
        """Refuse a daemon up to 0.19.0, which serves every call on its Unix socket as admin, whatever the token."""
        if not self._token or endpoint.scheme == "https" or endpoint.text in self._token_applies:
            return
        response = _post(connection, "TokenService/WhoAmI", self._headers(endpoint, new_request_id(), left), b"{}")
        try:
            identity = _read_reply(response, endpoint.text)
        except ApiError as error:
            # A daemon denies nothing to the socket's own identity, so it has used the token.
            if error.code != "permission_denied":
                raise
        else:
            if identity["kind"] == "unix":
                message = (
                    "blixardd {0} at {1} would ignore the token, and run the call as admin: upgrade that node, "
                    "use its https endpoint, or give no token"
                ).format(identity["version"], endpoint.text)
                raise ApiError("failed_precondition", message, endpoint=endpoint.text)
        self._token_applies.add(endpoint.text)

    def _connect(self, endpoint, seconds):
        connection = open_connection(endpoint, self._ca_file, seconds)
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            failure = endpoint.to_api_error(error)
            if isinstance(error, FileNotFoundError) and endpoint.text in self._reached:
                failure.transient = True  # a restarting daemon recreates its socket
            raise failure from error
        self._connections[endpoint.text] = connection
        return connection

    def _drop(self, endpoint):
        connection = self._connections.pop(endpoint.text, None)
        if connection is not None:
            connection.close()
        self._responsive.discard(endpoint.text)

    def _headers(self, endpoint, request_id, left):
        headers = {
            "Accept": "application/json, application/x-ndjson",
            "Content-Type": "application/json",
            "User-Agent": USER_AGENT,
            "Blixard-Request-Id": request_id,
            "Blixard-Timeout": "{0:.3f}".format(left),
        }
        if self._token:
            headers["Authorization"] = "Bearer " + self._token
        if self._caller:
            headers["Blixard-Caller"] = self._caller
        return headers


def _last_item(items):
    last = None
    for last in items:
        continue
    return last


def _at_most_once(attempt):
    """Wrap `attempt` so that it is retried only if the daemon was too busy to start the request."""

    def single(connection, headers, endpoint):
        try:
            return attempt(connection, headers, endpoint)
        except ApiError as error:
            if error.code != "resource_exhausted":
                error.try_next_endpoint = error.transient = False
            raise
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            message = "{0}; the request may have been executed".format(connection_error(error, endpoint))
            raise ApiError("unavailable", message, endpoint=endpoint) from error

    return single


def _validate_token(token):
    token = (token or "").strip()
    # http.client would quote the invalid header, including the secret, in its exception.
    if any(not 0x21 <= ord(char) <= 0x7E for char in token):
        message = "contains a space, a control character or a non-ASCII character"
        raise ApiError("invalid_argument", message, field="token")
    return token


def _validate_caller(caller):
    caller = (caller or "").strip()
    if len(caller) > 128 or any(not 0x20 <= ord(char) <= 0x7E for char in caller):
        message = "must be printable ASCII of at most 128 characters"
        raise ApiError("invalid_argument", message, field="caller")
    return caller


def _post(connection, method, headers, body):
    connection.request("POST", "/v1/" + method, body=body, headers=headers)
    return connection.getresponse()


def _read_reply(response, endpoint):
    data = response.read()
    try:
        payload = json.loads(data.decode("utf-8"))
    except ValueError:
        payload = None
    if response.status != 200:
        raise from_reply(response.status, payload, endpoint)
    if not isinstance(payload, dict):
        message = "the reply is not a JSON object; is this a Blixard API?"
        raise ApiError("internal", message, endpoint=endpoint)
    return payload


def _stream_items(response, endpoint):
    """Yield the objects of an NDJSON body. Raise ApiError for an ``error`` line."""
    for line in _stream_lines(response):
        try:
            item = json.loads(line.decode("utf-8"))
        except ValueError as error:
            message = "a line of the stream is not JSON; is this a Blixard API?"
            raise ApiError("internal", message, endpoint=endpoint) from error
        if isinstance(item.get("error"), dict):
            raise from_reply(500, item, endpoint)
        yield item


def _stream_lines(response):
    # readline treats a truncated body like a complete body, whereas read1 raises.
    rest = b""
    while True:
        data = response.read1(READ_BYTES)
        if not data:
            break
        *whole, rest = (rest + data).split(b"\n")
        yield from whole
    if rest:
        raise http.client.IncompleteRead(rest)


def _backoff_seconds(round_number, retry_after):
    if retry_after is not None:
        return max(0.0, float(retry_after))
    pause = min(MAX_BACKOFF_SECONDS, INITIAL_BACKOFF_SECONDS * 2**round_number)
    # Add jitter so that the workers of a play do not all retry at once.
    return pause * random.uniform(0.5, 1.0)


def _combine_errors(errors):
    """Combine the errors of a round in which every endpoint failed."""
    if len(errors) == 1:
        return errors[0]
    waits = [error.retry_after for error in errors if error.retry_after is not None]
    return ApiError(
        errors[-1].code if len({error.code for error in errors}) == 1 else "unavailable",
        "no endpoint could serve the call: " + "; ".join(error.message for error in errors),
        retry_after=min(waits) if waits else None,
        endpoint=", ".join(error.endpoint for error in errors),
        try_next_endpoint=True,
        transient=any(error.transient for error in errors),
        reason=errors[-1].reason if len({error.reason for error in errors}) == 1 else "",
    )


_clients = {}


def client_for(params):
    """Return this process's cached client for a task's connection options.

    The loop items of a task run in one process and reuse the connections. A forked child must not share its parent's
    socket.
    """
    key = (
        os.getpid(),
        tuple(params["endpoint"]),
        params["token"],
        params["ca_file"],
        params["timeout"],
        params["retries"],
        params["caller"],
    )
    if key not in _clients:
        _clients[key] = Client(
            params["endpoint"],
            token=params["token"],
            ca_file=params["ca_file"],
            timeout=params["timeout"],
            retries=params["retries"],
            caller=params["caller"],
        )
    return _clients[key]
