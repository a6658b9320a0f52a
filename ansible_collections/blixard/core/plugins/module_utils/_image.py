# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Manages images. Content is uploaded, or imported by the node from a file or URL, only if it is missing."""

from __future__ import annotations

import json

from ansible_collections.blixard.core.plugins.module_utils._change import diff
from ansible_collections.blixard.core.plugins.module_utils._checksums import is_url, resolve_checksum
from ansible_collections.blixard.core.plugins.module_utils._deletion import assumed_deletion
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, map_error_fields
from ansible_collections.blixard.core.plugins.module_utils._http import file_hash, file_size
from ansible_collections.blixard.core.plugins.module_utils._image_catalog import (
    IMPORT_IDLE_TIMEOUT_SECONDS,
    catalog_entries,
    pull,
    require_entry,
)
from ansible_collections.blixard.core.plugins.module_utils._tenants import find_resource, transfer_warnings
from ansible_collections.blixard.core.plugins.module_utils._text import header_map, megabytes, password_text, string_map

WATCH_IDLE_TIMEOUT_SECONDS = 90.0
"""Idle timeout. A node sends an update on watched transfers at least three times a minute."""
RESUMABLE_BYTES_MIN = 4 << 20
"""Smaller uploads are not resumable: the node keeps no partial data for them."""

_LOGIN = {"url_username": "username", "url_password": "password", "url_headers": "headers"}


def ensure(client, params, check_mode):
    """Make an image match `params` and return the task result.

    :raises ApiError: if an option is invalid or an API call fails.
    """
    params = resolve_checksum(params)
    for option in _LOGIN:
        if params[option] and not params["url"] and params["state"] == "present":
            raise ApiError("invalid_argument", "requires the option url", field=option)
    if params["state"] == "absent":
        return _ensure_absent(client, params, check_mode)
    if params["catalog"]:
        return _from_catalog(client, params, check_mode)
    warnings = transfer_warnings(client, "image", _identity(params), params["tenant"])
    result = _ensure_present(client, params, check_mode)
    if warnings:
        result["warnings"] = warnings + result.get("warnings", [])
    imported = result.pop("brought", False)
    if not _placement_fields(params) or check_mode:
        return result
    if imported:
        result = _apply_placement(client, params, result)
    return _wait_for_replicas(client, params, result) if params["wait"] else result


def _from_catalog(client, params, check_mode):
    """Pull the image if necessary, and then apply the other options to the resulting version."""
    if params["tenant"] not in (None, "shared"):
        raise ApiError("invalid_argument", "an image from the catalogue belongs to the tenant shared", field="tenant")
    reference, refresh = _label(params), params["catalog"] == "latest"
    params = dict(params, catalog=None, tenant=None)
    existing = _lookup(client, params)
    if existing and not refresh:
        if existing["tenant"] != "shared":
            message = "{0} is an image of tenant {1}, and not the catalogue's: latest adds the vendor's file as a dated version"
            raise ApiError("failed_precondition", message.format(reference, existing["tenant"]), field="catalog")
        return ensure(client, _with_catalog_metadata(params, existing), check_mode)
    url = require_entry(client, reference)["url"]
    if check_mode and existing:
        warning = "{0}: check mode does not ask the image catalogue's vendor for a new file".format(reference)
        return dict(ensure(client, _with_catalog_metadata(params, existing), True), warnings=[warning])
    if check_mode:
        reply = {"changed": True, "before": "", "after": _yaml(_desired_fields(params))}
        return _result(params, reply, None, "{0} would be pulled from the image catalogue: {1}".format(reference, url))
    done = pull(client, reference, refresh)
    params["version"] = done["image"]["version"]
    result = ensure(client, _with_catalog_metadata(params, done["image"]), False)
    if done["changed"]:
        message = "pulled {0} from the image catalogue".format(_label(params))
        result.update(changed=True, msg=message, diff=dict(result["diff"], before=""))
    return result


def _with_catalog_metadata(params, image):
    """Keep the requirements that the pull has recorded, which the option metadata would otherwise replace."""
    if not params["metadata"]:
        return params
    recorded = {key: value for key, value in image["metadata"].items() if key.startswith("blixard.")}
    return dict(params, metadata={**recorded, **params["metadata"]})


def _ensure_present(client, params, check_mode):
    if params["controller_path"]:
        with map_error_fields({"path": "controller_path"}):
            return _from_path(client, dict(params, path=params["controller_path"]), check_mode)
    if params["path"]:
        return _from_path(client, params, check_mode)
    if is_url(params["checksum"]):  # only the node reads the checksum list
        return (_from_url if check_mode else _from_node)(client, params, check_mode)
    if _checksum_fields(params):
        return _from_node_with_checksum(client, params, check_mode)
    if params["url"]:
        return _from_url(client, params, check_mode)
    if params["node_path"]:
        return _from_node(client, params, check_mode)
    return _update_existing(client, params, check_mode)


def info(client, params):
    """Return the images that match all given filters."""
    request = {"name": params["name"] or ""}
    images = client.call("VmImageService/ListVmImages", request)["images"]
    version = params["version"]
    images = [image for image in images if version is None or image["version"] == version]
    count = "1 image" if len(images) == 1 else "{0} images".format(len(images))
    result = {"changed": False, "images": images, "msg": count}
    return dict(result, catalog=catalog_entries(client)) if params["catalog"] else result


def _ensure_absent(client, params, check_mode):
    request = dict(_identity(params), absent=True, dry_run=check_mode)
    if params["tenant"]:
        request["tenant"] = params["tenant"]
    try:
        reply = client.call("VmImageService/ApplyVmImage", request)
    except ApiError as error:
        if not check_mode:
            raise
        return _assumed_result(assumed_deletion(client, "image", _identity(params), error))
    if not reply["changed"]:
        text = "is already absent"
    else:
        text = "would be deleted" if check_mode else "deleted"
    return _result(params, reply, None, "{0} {1}".format(_label(params), text))


def _update_existing(client, params, check_mode):
    """Update an image for which no source is given. The image must exist."""
    image = _lookup(client, params)
    if image is None:
        message = "there is no image {0}: set path, node_path or url".format(_label(params))
        error = ApiError("not_found", message, field="name")
        if not check_mode:
            raise error
        after = dict(_desired_fields(params), **_placement_fields(params).get("placing", {}))
        changes = diff("image " + _label(params), None, after)
        return _assumed_result(dict(error.check_mode_result(_label(params)), diff=changes))
    reply = _apply(client, params, dict(_desired_fields(params), sha256=image["sha256"]), check_mode)
    return _compared_result(params, reply, image["sha256"], image["size_bytes"], check_mode)


def _apply(client, params, wanted, check_mode):
    """Call ApplyVmImage, including the replica placement."""
    request = dict(wanted, dry_run=check_mode, **_placement_fields(params))
    return client.call("VmImageService/ApplyVmImage", request)


def _placement_fields(params):
    """Return the API fields for replica placement, or an empty dict if no placement option is set."""
    fields = {"replicas": "replicas", "pinned": "pins", "prefetched": "prefetch"}
    placement = {field: params[option] for option, field in fields.items() if params[option] is not None}
    if not placement:
        return {}
    for field in ("pins", "prefetch"):
        if field in placement:
            placement[field] = ["*" if node == "all" else node for node in placement[field]]
    return {"placing": placement, "placing_mask": sorted(placement)}


def _apply_placement(client, params, result):
    """Apply the replica placement to the new record of a just imported image."""
    image = result["image"]
    reply = _apply(client, params, dict(_identity(params), sha256=image["sha256"]), False)
    if reply["changed"]:
        result = dict(result, changed=True, diff=dict(result["diff"], after=reply["after"]))
    return dict(result, image=reply["image"])


def _wait_for_replicas(client, params, result):
    """Wait until all image replicas are complete, and report the bytes sent by each node."""
    before = result["image"]["holders"]
    request = dict(_identity(params), until_done=True, timeout_seconds=params["wait_timeout"])
    method = "VmImageService/WatchImageTransfers"
    last = client.stream_last(method, request, idle_timeout=WATCH_IDLE_TIMEOUT_SECONDS)
    transfers = last["transfers"] if last else []
    for pending in sorted(transfers, key=lambda pending: not pending["problem"]):
        if pending["reason"]:
            why = pending["problem"] or "the transfer is {0} after {1} s".format(
                pending["phase"], params["wait_timeout"]
            )
            message = "{0} was not transferred to {1}: {2}".format(_label(params), pending["node"], why)
            error = ApiError("deadline_exceeded", message)
            error.partial = result
            raise error
    sent = {"origin": {}, "peers": {}}
    for transfer in transfers:
        for source in transfer["sources"] if transfer["node"] not in before else ():
            given = sent["origin" if source["node"] in before else "peers"]
            given[source["node"]] = given.get(source["node"], 0) + source["bytes"]
    image = _lookup(client, params) or result["image"]
    message = "{0}, on {1}".format(result["msg"], ", ".join(image["holders"]))
    return dict(result, image=image, transferred=sent, msg=message)


def _from_path(client, params, check_mode):
    size, sums = file_size(params["path"]), _checksum_fields(params)
    wanted = dict(_desired_fields(params), size_bytes=size)
    wanted.update(sums or {"sha256": file_hash(params["path"], "sha256")})
    # With a checksum, hash the file only for a new image: the checksum may belong to an older image.
    reply = _apply(client, params, wanted, check_mode or bool(sums))
    if sums and _is_new(reply) and (check_mode or not reply["needs_content"]):
        verify_checksum(params["path"], params)
    if sums and not check_mode and reply["changed"] and not reply["needs_content"]:
        reply = _apply(client, params, wanted, False)
    if reply["needs_content"] and not check_mode:
        sent = _upload(client, dict(wanted, **_format(params)), params["path"], size)
        return _imported_result(params, reply, sent, *_reported_hash_and_size(sent, wanted, size))
    return _compared_result(params, reply, *_reported_hash_and_size(reply, wanted, size), check_mode=check_mode)


def _upload(client, request, path, size):
    """Upload a file, resuming an interrupted upload if possible."""
    method = "VmImageService/UploadVmImage"
    idle_timeout = 6.0 * (600 + (size >> 20))  # the time a node may take to unpack the file
    kept = _partial_upload(client, request) if size > RESUMABLE_BYTES_MIN else None
    if kept is not None:
        request, offset = dict(request, resumable=True), kept["kept_bytes"]
        if 0 < offset <= size and file_hash(path, "sha256", offset) == kept["kept_sha256"]:
            rest = dict(request, offset_bytes=offset, offset_sha256=kept["kept_sha256"])
            try:
                return client.upload(method, rest, path, size, offset, idle_timeout)
            except ApiError as error:
                if error.field != "offset_bytes":
                    raise
    return client.upload(method, request, path, size, idle_timeout=idle_timeout)


def _partial_upload(client, request):
    """Return the node's partial upload, or None if the node does not report it, as when a policy forbids the call."""
    try:
        return client.call("VmImageService/GetVmImageUpload", _identity(request))
    except ApiError as error:
        if error.code == "unavailable":
            raise
        return None


def verify_checksum(path, params):
    """Hash a file and return its checksum as an option.

    :raises ApiError: if `params` expect a different checksum.
    """
    field, algorithm = ("checksum", "sha512") if params["checksum"] else ("sha256", "sha256")
    found = file_hash(path, algorithm)
    if params[field] and found != params[field]:
        message = "expected {0}, {1} has {2}".format(params[field], path, found)
        raise ApiError("invalid_argument", message, field=field)
    return {field: found}


def _checksum_fields(params):
    """Return the API fields for the source's expected checksum."""
    return {field: params[field] for field in ("sha256", "checksum") if params[field]}


def _reported_hash_and_size(reply, wanted, size):
    """Return the hash and size to report: of the converted image if there is one, otherwise of the source."""
    image = reply["image"]
    if image and image.get("source"):
        return image["sha256"], image["size_bytes"]
    return wanted.get("sha256", ""), size


def _from_node_with_checksum(client, params, check_mode):
    """Import a source with a checksum. For a new image the node reads the source even if it has matching content."""
    wanted = dict(_desired_fields(params), **_checksum_fields(params))
    source = params["node_path"] or params["url"]
    reply = _apply(client, params, wanted, check_mode or bool(source))
    unread = bool(source) and _is_new(reply)
    if source and reply["changed"] and not (unread or reply["needs_content"] or check_mode):
        reply = _apply(client, params, wanted, False)
    if (unread or reply["needs_content"]) and not check_mode:
        done = _import(client, params)
        image = done["image"]
        return _imported_result(params, reply, done, image["sha256"], image["size_bytes"])
    size = reply["image"]["size_bytes"] if reply["image"] else 0
    return _compared_result(params, reply, *_reported_hash_and_size(reply, wanted, size), check_mode=check_mode)


def _from_node(client, params, check_mode):
    """Import on the node, because without a checksum only the node can compare its file with the image."""
    before = _lookup(client, params)
    if not check_mode:
        done = _import(client, params)
        image = done["image"]
        reply = {"changed": done["changed"], "before": _yaml(before), "after": _yaml(image)}
        return _imported_result(params, reply, done, image["sha256"], image["size_bytes"])
    if before is None:
        reply = {
            "changed": True,
            "before": "",
            "after": _yaml(dict(_desired_fields(params), node_path=params["node_path"])),
        }
        return _result(params, reply, None, "{0} would be imported".format(_label(params)))
    reply = _apply(client, params, dict(_desired_fields(params), sha256=before["sha256"]), True)
    return _compared_result(params, reply, before["sha256"], before["size_bytes"], True)


def _from_url(client, params, check_mode):
    """Import from a URL. Without a checksum, an existing image is assumed to match the URL's content."""
    before = _lookup(client, params)
    if before is not None:
        wanted = dict(_desired_fields(params), sha256=before["sha256"])
        reply = _apply(client, params, wanted, check_mode)
        if not reply["needs_content"] or check_mode:
            return _compared_result(params, reply, before["sha256"], before["size_bytes"], check_mode)
    if check_mode:
        reply = {"changed": True, "before": "", "after": _yaml(_desired_fields(params))}
        return _result(params, reply, None, "{0} would be downloaded".format(_label(params)))
    done = _import(client, params)
    image = done["image"]
    reply = {"before": _yaml(before), "after": _yaml(image)}
    return _imported_result(params, reply, done, image["sha256"], image["size_bytes"])


def _import(client, params):
    """Make the node import its file or the URL, and return the last progress item."""
    request = dict(_desired_fields(params), **_format(params))
    request.update(_checksum_fields(params))
    if params["url"]:
        method = "VmImageService/FetchVmImage"
        request["url"] = params["url"]
        request.update({field: params[option] for option, field in _LOGIN.items() if params[option]})
        if "headers" in request:
            request["headers"] = header_map("url_headers", request["headers"])
        if "password" in request:
            request["password"] = password_text(request["password"])
    elif params["node_path"]:
        method = "VmImageService/ShareVmImage"
        request["path"] = params["node_path"]
    else:
        message = "the cluster does not have this content: set path, controller_path, node_path or url"
        raise ApiError("invalid_argument", message, field="path")
    with map_error_fields(dict({field: option for option, field in _LOGIN.items()}, path="node_path")):
        last = client.stream_last(method, request, idle_timeout=IMPORT_IDLE_TIMEOUT_SECONDS)
    if last is None or last["phase"] != "done":
        message = "the node ended the import without reporting completion"
        raise ApiError("internal", message, endpoint=", ".join(params["endpoint"]))
    return last


def _lookup(client, params):
    return find_resource(client, "image", _identity(params))


def _identity(params):
    return {"name": params["name"], "version": params["version"]}


def _desired_fields(params):
    wanted = _identity(params)
    if params["metadata"] is not None:
        wanted["metadata"] = string_map("metadata", params["metadata"])
    if params["tenant"] is not None:
        wanted["tenant"] = params["tenant"]
    return wanted


def _format(params):
    return {} if params["format"] == "auto" else {"format": params["format"]}


def _label(params):
    return "{0}:{1}".format(params["name"], params["version"])


def _imported_result(params, compared, sent, sha256, size):
    text = "{0}, sha256 {1}…{2}".format(megabytes(size), sha256[:4], _duplicate_note(sent))
    reply = dict(compared, changed=sent["changed"], warnings=sent.get("warnings"))
    if sent["image"].get("source") and not reply["before"]:  # the predicted diff describes the source
        reply["after"] = _yaml(sent["image"])
    result = _result(params, reply, sent["image"], text)
    return dict(result, brought=True)


def _compared_result(params, reply, sha256, size, check_mode):
    changed = reply["changed"] or reply["needs_content"]
    text = megabytes(size) if size else _label(params)
    if sha256:
        text += ", sha256 {0}…".format(sha256[:4])
    if not changed:
        text += " is already present"
    elif check_mode:
        text += " would be {0}".format("imported" if reply["needs_content"] else "updated")
    text += _duplicate_note(reply)
    return _result(params, dict(reply, changed=changed), reply["image"], text)


def _is_new(reply):
    """Return whether no image with this name and version existed."""
    return reply["changed"] and not reply["before"]


def _duplicate_note(reply):
    """Return a message suffix that names an existing image with the same content, if any."""
    other = reply.get("same_as")
    return ", same content as {0} and stored only once".format(other) if other else ""


def _result(params, reply, image, message):
    warnings = {"warnings": reply["warnings"]} if reply.get("warnings") else {}
    return {
        **warnings,
        "changed": reply["changed"],
        "diff": {
            "before": reply["before"],
            "after": reply["after"],
            "before_header": "image " + _label(params),
            "after_header": "image " + _label(params),
        },
        "image": image,
        "transferred": {"origin": {}, "peers": {}},
        "msg": message,
    }


def _assumed_result(result):
    """Complete a check mode result that the cluster could not plan."""
    return dict(result, image=None, transferred={"origin": {}, "peers": {}})


def _yaml(image):
    """Format the declared fields of an image as YAML. JSON values are valid YAML."""
    if image is None:
        return ""
    keys = ("name", "version", "sha256", "format", "node_path", "metadata")
    lines = ["{0}: {1}".format(key, json.dumps(image[key])) for key in keys if image.get(key)]
    return "\n".join(lines) + "\n"
