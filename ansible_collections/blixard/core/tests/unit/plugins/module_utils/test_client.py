# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import json
import os
import socket
import threading
import time
import uuid

import pytest
from ansible_collections.blixard.core.plugins.module_utils._client import (
    Client,
    client_for,
    new_request_id,
)
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError, from_unix
from ansible_collections.blixard.core.plugins.module_utils._http import parse_endpoints
from ansible_collections.blixard.core.tests.unit.api_server import (
    error,
    hang_up,
    lines,
    raw_reply,
    reply,
    silent_until,
    unix_server,
)

LIST, APPLY = "VmService/ListVms", "VmService/ApplyVm"
WHO_AM_I = "TokenService/WhoAmI"
SHARE, UPLOAD = "VmImageService/ShareVmImage", "VmImageService/UploadVmImage"


@pytest.fixture
def strict(api):
    """A client that does not cover up a broken exchange by trying again."""
    client = Client([api.endpoint], timeout=20.0, retries=0)
    yield client
    client.close()


def ids(api):
    return [request.headers["Blixard-Request-Id"] for request in api.requests]


def test_request_ids_are_uuids_of_version_7_that_carry_the_time():
    before = int(time.time() * 1000)
    value = uuid.UUID(new_request_id())
    assert (value.version, value.variant) == (7, uuid.RFC_4122)
    assert before <= value.int >> 80 <= int(time.time() * 1000)
    assert new_request_id() != new_request_id()


def test_calls_share_a_connection_and_differ_in_their_ids(api, client):
    api.script(LIST, reply({"vms": []}))
    assert client.call(LIST, {"node": "demo1"}) == {"vms": []}
    client.call(LIST, {})
    assert api.of(LIST) == [{"node": "demo1"}, {}]
    assert api.connections == 1
    assert len(set(ids(api))) == 2
    assert "Authorization" not in api.requests[0].headers
    assert 0 < float(api.requests[0].headers["Blixard-Timeout"]) <= 20


def test_a_write_whose_reply_is_lost_is_repeated_under_its_id(api, client):
    api.script(APPLY, hang_up, reply({"changed": True}))
    assert client.call(APPLY, {"state": "started"}) == {"changed": True}
    assert api.of(APPLY) == [{"state": "started"}] * 2
    assert len(set(ids(api))) == 1


def test_an_idle_connection_closed_by_the_server_costs_no_retry(api, strict):
    api.script(LIST, reply({"vms": []}), hang_up, reply({"vms": [1]}))
    strict.call(LIST, {})
    assert strict.call(LIST, {}) == {"vms": [1]}
    assert len(set(ids(api)[1:])) == 1


def test_unavailable_is_retried_and_then_reported(api, client):
    busy = error("unavailable", "no leader", status=503, retry_after=0)
    api.script(LIST, busy, busy, reply({"vms": []}))
    assert client.call(LIST, {}) == {"vms": []}
    api.script(LIST, busy)
    with pytest.raises(ApiError) as caught:
        client.call(LIST, {})
    assert (caught.value.code, caught.value.message) == ("unavailable", "no leader")
    assert len(api.requests) == 6


def test_who_calls_too_often_comes_back_as_told(api, client):
    often = error("resource_exhausted", "calls too often", status=429, retry_after=0.001)
    api.script(LIST, *[often] * 4, reply({"vms": []}))
    assert client.call(LIST, {}) == {"vms": []}
    api.script(LIST, error("resource_exhausted", "quota vms of tenant acme is 1", status=429))
    with pytest.raises(ApiError, match="quota"):
        client.call(LIST, {})
    assert len(api.requests) == 6


def test_a_retry_after_the_deadline_is_not_waited_for(api, client):
    api.script(LIST, error("unavailable", "busy", status=503, retry_after=3600))
    with pytest.raises(ApiError, match="busy"):
        client.call(LIST, {})
    assert len(api.requests) == 1


def test_a_refusal_is_final_and_names_its_field(api, client):
    api.script(APPLY, error("invalid_argument", "0 is too small", field="spec.vcpus"))
    with pytest.raises(ApiError) as caught:
        client.call(APPLY, {})
    assert str(caught.value) == "spec.vcpus: 0 is too small"
    assert caught.value.result()["error"]["endpoint"] == api.endpoint
    assert len(api.requests) == 1
    api.script(LIST, reply({}))
    client.call(LIST, {})
    assert api.connections == 1


@pytest.mark.parametrize("reason", ["node_full", None])
def test_the_result_has_a_reason_only_if_the_daemon_gave_one(api, client, reason):
    api.script(APPLY, error("resource_exhausted", "no capacity", reason=reason))
    with pytest.raises(ApiError) as caught:
        client.call(APPLY, {})
    assert caught.value.result()["error"].get("reason") == reason


def test_silence_ends_with_an_unknown_outcome_and_no_second_attempt(api):
    done = threading.Event()
    client = Client([api.endpoint], timeout=0.2)
    api.script(APPLY, silent_until(done))
    with pytest.raises(ApiError) as caught:
        client.call(APPLY, {})
    done.set()
    assert caught.value.code == "deadline_exceeded"
    assert len(api.requests) == 1
    client.close()


def test_what_is_not_the_api_is_named_so(api, client):
    api.script(LIST, raw_reply(200, "<html>"))
    with pytest.raises(ApiError, match="is this a Blixard API"):
        client.call(LIST, {})
    api.script(LIST, raw_reply(404, "no such page"))
    with pytest.raises(ApiError, match="HTTP 404 without a Blixard error"):
        client.call(LIST, {})
    assert len(api.requests) == 2
    api.script(LIST, raw_reply(502, "bad gateway"), reply({"vms": []}))
    assert client.call(LIST, {}) == {"vms": []}


def test_the_next_endpoint_is_asked_and_then_preferred(api, short_dir):
    dead = "unix://{0}/dead.sock".format(short_dir)
    client = Client([dead, api.endpoint], retries=0)
    api.script(LIST, reply({"vms": []}))
    client.call(LIST, {})
    # What is asked first now: the one that answered, although the other is there.
    other = unix_server(os.path.join(short_dir, "dead.sock"))
    other.script(LIST, reply({"vms": ["other"]}))
    assert client.call(LIST, {}) == {"vms": []}
    assert other.requests == []
    api.script(LIST, error("unavailable", "stopping", status=503))
    assert client.call(LIST, {}) == {"vms": ["other"]}
    assert other.requests[0].headers["Blixard-Request-Id"] == ids(api)[-1]
    client.close()
    other.close()


def test_when_no_endpoint_answers_each_one_is_named(short_dir):
    texts = ["unix://{0}/{1}.sock".format(short_dir, name) for name in "ab"]
    with pytest.raises(ApiError) as caught:
        Client(texts).call(LIST, {})
    assert "a.sock" in str(caught.value) and "b.sock" in str(caught.value)


def test_a_missing_socket_is_said_at_once(short_dir):
    with pytest.raises(ApiError, match="is blixardd running on this host"):
        Client(["unix://{0}/none.sock".format(short_dir)], retries=10**6).call(LIST, {})


def test_a_socket_that_vanished_is_waited_for(api, short_dir):
    client = Client([api.endpoint], retries=50)
    api.script(LIST, reply({"vms": []}))
    client.call(LIST, {})
    api.close()
    client.close()
    path = api.endpoint[len("unix://") :]
    os.unlink(path)
    servers = []

    def come_back():
        servers.append(unix_server(path + ".new"))
        servers[0].script(LIST, reply({"vms": ["back"]}))
        os.rename(path + ".new", path)  # The client must not connect before the reply is scripted.

    timer = threading.Timer(0.2, come_back)
    timer.start()
    assert client.call(LIST, {}) == {"vms": ["back"]}
    timer.join()
    client.close()
    servers[0].close()


def test_a_socket_nobody_listens_on_is_retried_then_named(short_dir):
    path = os.path.join(short_dir, "stale.sock")
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(path)
    with pytest.raises(ApiError, match="blixardd is not running"):
        Client(["unix://" + path], retries=1).call(LIST, {})


def test_a_closed_socket_names_the_group():
    failure = from_unix(PermissionError(13, "denied"), "/run/blixard/api.sock", "unix:///x")
    assert "has no permission to open /run/blixard/api.sock: add the user to group blixard" in str(failure)
    assert not failure.transient


def test_tls_verifies_and_carries_the_token(tls_api):
    server, ca_file = tls_api
    server.script(LIST, reply({"vms": []}))
    client = Client([server.endpoint], token=" blx_secret\n", ca_file=ca_file)
    client.call(LIST, {})
    assert server.requests[0].headers["Authorization"] == "Bearer blx_secret"
    client.close()


def test_the_callers_name_for_itself_is_sent(api):
    api.script(LIST, reply({"vms": []}))
    client = Client([api.endpoint], caller=" AWX job 42\n")
    client.call(LIST, {})
    assert api.requests[0].headers["Blixard-Caller"] == "AWX job 42"
    client.close()


@pytest.mark.parametrize("caller", ["a\nb", "\xe4", "x" * 129])
def test_a_name_that_no_header_can_carry_is_refused(caller):
    with pytest.raises(ApiError) as caught:
        Client(["https://localhost"], caller=caller)
    assert caught.value.field == "caller"


def test_tls_without_the_ca_says_how_to_give_it(tls_api):
    server, _ca_file = tls_api
    with pytest.raises(ApiError, match="set ca_file or BLIXARD_CA_FILE to the cluster's CA certificate"):
        Client([server.endpoint], token="blx_secret").call(LIST, {})
    assert server.requests == []


def test_an_unreadable_ca_file_is_named(tls_api, short_dir):
    server, _ca_file = tls_api
    path = os.path.join(short_dir, "none.pem")
    with pytest.raises(ApiError, match="none.pem cannot be used") as caught:
        Client([server.endpoint], ca_file=path).call(LIST, {})
    assert caught.value.field == "ca_file"


@pytest.mark.parametrize("identity", [reply({"kind": "token"}), error("permission_denied", "forbidden", status=403)])
def test_a_socket_gets_the_token_after_one_check(api, identity):
    api.script(WHO_AM_I, identity)
    api.script(LIST, reply({"vms": []}))
    client = Client([api.endpoint], token="blx_secret")
    assert [client.call(LIST, {}) for _attempt in range(2)] == [{"vms": []}] * 2
    client.close()
    assert [request.headers["Authorization"] for request in api.requests] == ["Bearer blx_secret"] * 3


def test_a_daemon_that_ignores_the_token_gets_no_call(api):
    api.script(WHO_AM_I, reply({"kind": "unix", "version": "0.19.0"}))
    client = Client([api.endpoint], token="blx_secret")
    with pytest.raises(ApiError, match="blixardd 0.19.0 at .* would ignore the token"):
        client.call(APPLY, {})
    client.close()
    assert api.of(APPLY) == []


def test_a_missing_token_is_hinted_at(tls_api):
    server, ca_file = tls_api
    server.script(LIST, error("unauthenticated", "a token is needed", status=401))
    client = Client([server.endpoint], ca_file=ca_file)
    with pytest.raises(ApiError, match="a token is needed; set token or BLIXARD_TOKEN"):
        client.call(LIST, {})
    client.close()


@pytest.mark.parametrize("token", ["blx_a\nb", "blx_a b", "blx_ä"])
def test_a_malformed_token_is_refused_without_showing_it(token):
    with pytest.raises(ApiError) as caught:
        Client(["https://localhost"], token=token)
    assert caught.value.field == "token"
    assert "blx_" not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "http://localhost",
        "unix://run/api.sock",
        "/run/blixard/api.sock",
        "https://h:x",
        "https://h/v1",
        "https://user:pw@h",
        "https://",
        "",
    ],
)
def test_malformed_endpoints_are_refused(text):
    with pytest.raises(ApiError) as caught:
        parse_endpoints([text])
    assert (caught.value.code, caught.value.field) == ("invalid_argument", "endpoint")
    assert "pw" not in str(caught.value)


def test_an_endpoint_without_a_port_has_the_usual_one():
    (endpoint,) = parse_endpoints(["https://[::1]"])
    assert (endpoint.host, endpoint.port) == ("::1", 8001)


def test_several_endpoints_in_one_text_and_those_of_other_wires_are_passed_over():
    found = parse_endpoints(["grpc://a, https://a", "unix:///run/x.sock"])
    assert [endpoint.text for endpoint in found] == ["https://a:8001", "unix:///run/x.sock"]
    with pytest.raises(ApiError, match="grpc://a:7001 is not supported by this collection"):
        parse_endpoints(["grpc://a"])


@pytest.mark.parametrize(
    ("options", "field"),
    [({"timeout": 0}, "timeout"), ({"retries": -1}, "retries"), ({"endpoints": []}, "endpoint")],
)
def test_limits_must_make_sense(options, field):
    with pytest.raises(ApiError) as caught:
        Client(**dict({"endpoints": ["https://h"]}, **options))
    assert caught.value.field == field


def test_the_last_item_of_a_stream_counts(api, client):
    api.script(SHARE, lines({"phase": "copying"}, {"phase": "done"}))
    assert client.stream_last(SHARE, {"name": "a"}) == {"phase": "done"}
    assert client.stream_last(SHARE, {"name": "a"}) == {"phase": "done"}
    assert api.connections == 1


def test_an_error_inside_a_stream_is_raised_and_the_client_stays_usable(api, strict):
    failure = {"error": {"code": "resource_exhausted", "message": "the disk is full"}}
    api.script(SHARE, lines({"phase": "copying"}, failure))
    with pytest.raises(ApiError, match="the disk is full") as caught:
        strict.stream_last(SHARE, {})
    assert caught.value.code == "resource_exhausted"
    assert len(api.requests) == 1
    api.script(LIST, reply({"vms": []}))
    assert strict.call(LIST, {}) == {"vms": []}


def test_a_broken_stream_is_taken_up_again_under_its_id(api, client):
    api.script(SHARE, lines({"phase": "copying"}, broken=True), lines({"phase": "done"}))
    assert client.stream_last(SHARE, {}) == {"phase": "done"}
    assert len(ids(api)) == 2
    assert len(set(ids(api))) == 1


def test_an_upload_sends_the_request_and_exactly_the_bytes(api, client, tmp_path):
    data = os.urandom((1 << 20) + 7)
    path = tmp_path / "disk.img"
    path.write_bytes(data)
    api.script(UPLOAD, reply({"changed": True}))
    request = {"name": "tiny & co", "size_bytes": len(data)}
    assert client.upload(UPLOAD, request, str(path), len(data)) == {"changed": True}
    (seen,) = api.requests
    assert seen.body == data
    assert json.loads(seen.query["request"][0]) == request
    assert seen.headers["Expect"] == "100-continue"
    api.script(LIST, reply({}))
    client.call(LIST, {})
    assert api.connections == 1


def test_an_upload_refused_beforehand_sends_no_bytes(api, strict, tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"x" * 100)
    api.refusals[UPLOAD] = error("already_exists", "has other content", status=409)
    with pytest.raises(ApiError, match="has other content"):
        strict.upload(UPLOAD, {}, str(path), 100)
    assert [request.body for request in api.requests] == [b""]
    api.script(LIST, reply({"vms": []}))
    assert strict.call(LIST, {}) == {"vms": []}


def test_an_upload_cut_off_is_sent_again_under_its_id(api, client, tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"content")
    api.script(UPLOAD, hang_up, reply({"changed": True}))
    client.upload(UPLOAD, {}, str(path), 7)
    assert [request.body for request in api.requests] == [b"content"] * 2
    assert len(set(ids(api))) == 1


def test_a_file_that_grows_while_sent_is_cut_at_its_announced_size(api, strict, tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"first and more")
    api.script(UPLOAD, reply({"changed": True}))
    strict.upload(UPLOAD, {}, str(path), 5)
    strict.upload(UPLOAD, {}, str(path), 5)
    assert [request.body for request in api.requests] == [b"first"] * 2


def test_a_file_that_shrinks_while_sent_is_an_error_of_its_own(api, client, tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"short")
    with pytest.raises(ApiError, match="was truncated") as caught:
        client.upload(UPLOAD, {}, str(path), 100)
    assert caught.value.field == "path"


def test_a_process_keeps_one_client_per_set_of_options(monkeypatch):
    params = {
        "endpoint": ["https://one"],
        "token": "blx_a",
        "ca_file": None,
        "timeout": 30.0,
        "retries": 5,
        "caller": None,
    }
    first = client_for(params)
    assert client_for(dict(params)) is first
    assert client_for(dict(params, token="blx_b")) is not first
    assert client_for(dict(params, caller="AWX job 42")) is not first
    monkeypatch.setattr(os, "getpid", lambda: -1)  # as a forked child sees it
    assert client_for(params) is not first
