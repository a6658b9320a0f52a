# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages a node's Raft membership: its role, leadership, replacement and removal."""

from __future__ import annotations

import base64
import hashlib
import secrets
import time

from ansible_collections.blixard.core.plugins.module_utils._change import change_result
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

POLL_SECONDS = 0.2
"""Polling interval. The API has no call that waits for a member."""
PIN_DIGITS = 32
"""How much of the CA certificate's hash an enrolment token contains."""


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Apply the requested membership and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    name = params["name"]
    if params["replace"] and (params["state"] == "absent" or params["role"] or params["leader"]):
        raise ApiError("invalid_argument", "cannot be combined with state=absent, role or leader", field="replace")
    member = _find_member(client, name)
    if params["state"] == "absent":
        result = dict(change_result(f"member {name}", member and _diff_fields(member), None, check_mode), member=None)
        if member and not check_mode:
            request = {"name": name, "data_lost": params["data_lost"]}
            reply = client.call("MemberService/RemoveMember", request, params["wait_timeout"])
            result.update(_warnings(reply), **_deleted_records(reply))
        elif member:
            result.update(_preview_demotion(client, member))
            if params["data_lost"]:
                result.update(_preview_deletions(client, name))
        return result
    if member is None:
        missing = ApiError(
            "not_found",
            f"{name} is not a member of the cluster: add hosts with the playbook blixard.core.bootstrap",
            field="name",
        )
        if check_mode:
            return missing.check_mode_result(f"member {name}")
        raise missing
    if params["replace"]:
        return _allow_replacement(client, member, check_mode)
    wanted = {"role": params["role"] or member["role"], "leads": params["leader"] or member["leads"]}
    if wanted["role"] != "voter":
        if params["leader"]:
            raise ApiError(
                "invalid_argument", f"only a voter can be the leader: set role=voter for {name}", field="leader"
            )
        wanted["leads"] = False
    result = dict(change_result(f"member {name}", _diff_fields(member), wanted, check_mode), member=member)
    if check_mode:
        return result if wanted["role"] == "voter" else dict(result, **_preview_demotion(client, member))
    if wanted["role"] != member["role"]:
        result.update(_warnings(client.call("MemberService/SetMemberRole", {"name": name, "role": wanted["role"]})))
    try:
        if params["role"] and params["wait"] or params["leader"]:
            member = _wait_for_role(client, name, params["wait_timeout"])
        if params["leader"] and not member["leads"]:
            client.call("MemberService/TransferLeadership", {"name": name})
    except ApiError as error:
        raise error.with_partial(result)
    return dict(result, member=_find_member(client, name))


def _allow_replacement(client: Client, member: dict, check_mode: bool) -> dict:
    """Create a replacement token, unless the member answers."""
    subject = f"replacement token for {member['name']}"
    unchanged = {"changed": False, "member": member, "msg": f"member {member['name']} answers, and is not replaced"}
    result = dict(change_result(subject, None, {"replaces": member["name"]}, check_mode), member=member)
    if check_mode:
        return unchanged if member["state"] in ("ready", "catching_up") else result
    pin = client.call("ClusterService/GetClusterStatus", {})["ca_sha256"][:PIN_DIGITS]
    token_id, secret = secrets.token_hex(6), secrets.token_urlsafe(32)
    request = {"id": token_id, "secret_sha256": hashlib.sha256(secret.encode()).hexdigest(), "replaces": member["name"]}
    try:
        reply = client.call("MemberService/CreateEnrolment", request)
    except ApiError as error:
        if error.reason != "member_answers":
            raise
        return unchanged
    parts = ["blxe", token_id, secret, pin]
    relay_member = reply.get("relay_member")
    if relay_member:
        content = bytes.fromhex(relay_member["peer_id"]) + " ".join(relay_member["relays"]).encode()
        parts.append(base64.urlsafe_b64encode(content).decode().rstrip("="))
    return dict(result, enrolment_token="_".join(parts))


def _deleted_records(reply: dict) -> dict:
    return {key: reply[key] for key in ("deleted_vms", "deleted_volumes") if reply.get(key)}


def _preview_deletions(client: Client, name: str) -> dict:
    request = {"name": name, "data_lost": True, "dry_run": True}
    try:
        return _deleted_records(client.call("MemberService/RemoveMember", request))
    except ApiError:  # an obstacle that an earlier task of the play would remove
        return {}


def _warnings(reply: dict) -> dict:
    return {"warnings": reply["warnings"]} if reply.get("warnings") else {}


def _preview_demotion(client: Client, member: dict) -> dict:
    """Return the warnings that the loss of a member's vote would cause."""
    if member["role"] != "voter":
        return {}
    request = {"name": member["name"], "role": "learner", "dry_run": True}
    try:
        return _warnings(client.call("MemberService/SetMemberRole", request))
    except ApiError:  # an obstacle that an earlier task of the play would remove
        return {}


def _find_member(client: Client, name: str) -> dict | None:
    members = client.call("MemberService/ListMembers", {})["members"]
    return next((member for member in members if member["name"] == name), None)


def _diff_fields(member: dict) -> dict:
    return {"role": member["role"], "leads": member["leads"]}


def _wait_for_role(client: Client, name: str, seconds: float) -> dict:
    """Wait until the member's voting status matches its role, and return the member.

    A new voter must catch up first.
    """
    end = time.monotonic() + seconds
    while True:
        member = _find_member(client, name)
        if member is None:
            raise ApiError("not_found", f"{name} was removed while the task was waiting", field="name")
        if member["votes"] == (member["role"] == "voter"):
            return member
        if time.monotonic() >= end:
            has = "is still voting" if member["votes"] else "is not voting yet"
            raise ApiError("deadline_exceeded", f"{name} {has} after {seconds:g} s; its state is {member['state']}")
        time.sleep(POLL_SECONDS)
