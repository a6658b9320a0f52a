# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Creates, replaces and revokes API tokens. The cluster gets only the hash of a secret."""

from __future__ import annotations

import hashlib
import secrets

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._files import atomic_write
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds

CREATE, REVOKE = "TokenService/CreateToken", "TokenService/RevokeToken"
_DELEGATED_ROLES = ("admin", "auditor")
_PERMISSION_FIELDS = ("role", "tenants", "delegated")


def ensure(client: Client, params: dict, check_mode: bool, no_log: bool) -> dict:
    """Create, replace or revoke the token and return the task result. `no_log` is the task's keyword.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    if params["session"] is not None:
        return _end_session(client, params["session"], params["tenants"], check_mode)
    if params["name"] is None:  # Ansible accepts null as one of the required options
        raise ApiError("invalid_argument", "has no value: set name or session", field="name")
    old = _find_active(client, params["name"])
    if params["state"] == "absent":
        _require_tenants(old, params["tenants"])
        if old and not check_mode:
            client.call(REVOKE, {"id": old["id"]})
        return _result(params, old, None, check_mode)
    wanted = _desired_token(params, old)
    request = dict(
        wanted, ttl_seconds=seconds("ttl", params["ttl"]) if params["ttl"] else _lifetime(old)
    )
    if old and not _must_replace(params, old, wanted):
        return _result(params, old, old, check_mode)
    if not params["dest"] and not no_log:
        message = "the new secret would be logged: set no_log: true on the task, or write it to a file with dest"
        raise ApiError("invalid_argument", message)
    if check_mode:
        if (
            wanted["delegated"] and wanted["role"] not in _DELEGATED_ROLES
        ):  # an older node has no dry run
            message = f"a delegated token requires role {' or '.join(_DELEGATED_ROLES)}"
            raise ApiError("invalid_argument", message, field="role")
        planned = dict(wanted, id="", created_at_ms=0, expires_at_ms=0, revoked=False)
        result = _result(params, old, planned, check_mode, request["ttl_seconds"])
        return dict(result, warnings=_planned_warnings(client, request))
    if not params["dest"]:
        reply, secret = _create(client, request, old)
        return dict(
            _result(params, old, reply["token"], check_mode),
            secret=secret,
            warnings=reply.get("warnings", []),
        )
    with atomic_write(
        params["dest"]
    ) as file:  # open the file first, so that a new token's secret cannot be lost
        reply, secret = _create(client, request, old)
        file.write(f"{secret}\n".encode())
    return dict(
        _result(params, old, reply["token"], check_mode), warnings=reply.get("warnings", [])
    )


def info(client: Client, params: dict) -> dict:
    """Return the tokens that match the options, each with the key `active`."""
    now_ms = client.call(HEALTH, {})["now_ms"]  # the cluster's clock decides what has expired
    tokens = [
        dict(token, active=not token["revoked"] and not 0 < token["expires_at_ms"] <= now_ms)
        for token in client.call("TokenService/ListTokens", {})["tokens"]
        if params["name"] in (None, token["name"])
    ]
    tokens = [token for token in tokens if token["active"] or params["include_inactive"]]
    return {"changed": False, "tokens": tokens, "msg": format_count(len(tokens), "token")}


def _end_session(client: Client, session_id: str, tenants: list | None, check_mode: bool) -> dict:
    sessions = client.call("SessionService/ListSessions", {})["sessions"]
    old = next((session for session in sessions if session["id"] == session_id), None)
    _require_tenants(old, tenants)
    if old and not check_mode:
        client.call(REVOKE, {"id": session_id})
    before = old and {key: old[key] for key in ("name", "role", "tenants")}
    return dict(
        change_result(f"session {session_id}", before, None, check_mode), token=None, secret=None
    )


def _require_tenants(token: dict | None, tenants: list | None) -> None:
    """Refuse to revoke a token that has none of the task's tenants. A token's tenants never change."""
    if token and tenants and set(tenants).isdisjoint(token["tenants"]):
        fact = (
            f"belongs to tenant {', '.join(token['tenants'])}"
            if token["tenants"]
            else "serves all tenants"
        )
        message = f"token {token['name']} {fact}: check the name and the tenants"
        raise ApiError("failed_precondition", message, field="tenants")


def _find_active(client: Client, name: str) -> dict | None:
    for token in info(client, {"name": name, "include_inactive": False})["tokens"]:
        del token["active"]
        return token
    return None


def _desired_token(params: dict, old: dict | None) -> dict:
    """Return the desired token. A replacement keeps unset options, so it never gains tenants by accident."""
    base = old or {"role": None, "tenants": [], "delegated": False}
    rights = {key: base[key] if params[key] is None else params[key] for key in _PERMISSION_FIELDS}
    return dict(rights, name=params["name"], tenants=sorted(set(rights["tenants"])))


def _lifetime(token: dict | None) -> int:
    """Return a token's lifetime in seconds, or 0 if there is no token or it never expires."""
    return (
        (token["expires_at_ms"] - token["created_at_ms"]) // 1000
        if token and token["expires_at_ms"]
        else 0
    )


def _must_replace(params: dict, old: dict, wanted: dict) -> bool:
    """Return whether to replace the token.

    :raises ApiError: if the token differs and may not be replaced.
    """
    prefix = f"blx_{old['id']}_"
    reasons = [f"it has {key} {old[key]}" for key in _PERMISSION_FIELDS if old[key] != wanted[key]]
    if params["dest"] and not _begins_with(params["dest"], prefix.encode()):
        reasons.append(f"its secret is not in {params['dest']}")
    if not reasons and params["regenerate"] != "always":
        return False
    if params["regenerate"] == "never":
        message = (
            f"token {old['name']} exists, but {' and '.join(reasons)}. To replace it, add "
            f"'regenerate: if_different' to the task, or run `blixard token revoke {old['name']}` "
            "and then the task again"
        )
        raise ApiError("failed_precondition", message)
    if (params["token"] or "").strip().startswith(prefix):
        message = f"token {old['name']} cannot replace itself: run this task with another token"
        raise ApiError("failed_precondition", message)
    return True


def _begins_with(path: str, prefix: bytes) -> bool:
    try:
        with open(path, "rb") as file:
            return file.read(len(prefix)) == prefix
    except FileNotFoundError:
        return False
    except OSError as error:
        raise ApiError(
            "invalid_argument", f"cannot read {path}: {error.strerror}", field="dest"
        ) from error


def _planned_warnings(client: Client, request: dict) -> list[str]:
    """Return the warnings of a dry run. There is none for a replacement, or before an upgrade is finished."""
    request = dict(
        request, id=secrets.token_hex(6), secret_sha256=secrets.token_hex(32), dry_run=True
    )
    try:
        return client.call(CREATE, request)["warnings"]
    except ApiError as error:
        if error.field == "dry_run" or (error.code, error.field) == ("already_exists", "name"):
            return []
        raise


def _create(client: Client, request: dict, old: dict | None) -> tuple[dict, str]:
    """Create a token. Return the reply and the bearer string that clients present."""
    secret = secrets.token_urlsafe(32)
    request = dict(
        request, id=secrets.token_hex(6), secret_sha256=hashlib.sha256(secret.encode()).hexdigest()
    )
    try:
        reply = client.call(CREATE, request)
    except ApiError as error:
        # Revoke only on a name conflict, so that an invalid request does not destroy the old token.
        if not old or (error.code, error.field) != ("already_exists", "name"):
            raise
        client.call(REVOKE, {"id": old["id"]})
        try:
            reply = client.call(CREATE, request)
        except ApiError as second:
            second.message += "; the old token has been revoked"
            raise second.with_partial({"changed": True})
    return reply, f"blx_{request['id']}_{secret}"


def _result(
    params: dict, old: dict | None, new: dict | None, check_mode: bool, planned_ttl: int = 0
) -> dict:
    before, after = old and _diff_fields(old), new and _diff_fields(new, planned_ttl)
    return dict(
        change_result(f"token {params['name']}", before, after, check_mode), token=new, secret=None
    )


def _diff_fields(token: dict, planned_ttl: int = 0) -> dict:
    """Return the token's fields for the diff. In check mode a new token has no ID and no times yet."""
    ttl = _lifetime(token) or planned_ttl
    size, unit = next(
        pair for pair in ((86400, "d"), (3600, "h"), (60, "m"), (1, "s")) if ttl % pair[0] == 0
    )
    return {
        "id": token["id"] or "(assigned on creation)",
        **{key: token[key] for key in _PERMISSION_FIELDS},
        "ttl": f"{ttl // size}{unit}" if ttl else "unlimited",
    }
