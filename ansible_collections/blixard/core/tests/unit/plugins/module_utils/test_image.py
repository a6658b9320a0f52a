# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import hashlib
import json

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE, IMAGE_INFO
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._image import ensure, info
from ansible_collections.blixard.core.tests.unit.api_server import error, lines, reply
from ansible_collections.blixard.core.tests.unit.values import compared, image, options

APPLY, GET = "VmImageService/ApplyVmImage", "VmImageService/GetVmImage"
SHARE, UPLOAD = "VmImageService/ShareVmImage", "VmImageService/UploadVmImage"
LIST, FETCH = "VmImageService/ListVmImages", "VmImageService/FetchVmImage"
WATCH = "VmImageService/WatchImageTransfers"
SHA = "ab" * 32


@pytest.fixture
def disk(tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"sector" * 50000)
    return str(path)


@pytest.fixture
def sha256(disk):
    with open(disk, "rb") as source:
        return hashlib.sha256(source.read()).hexdigest()


def run(client, check_mode=False, **given):
    return ensure(client, options(IMAGE, name="tiny", **given), check_mode)


def test_missing_bytes_are_uploaded(api, client, disk, sha256):
    api.script(APPLY, reply(compared(needs_content=True, after="name: tiny\n")))
    said = ["tenant acmee is new, and has no quota"]
    sent = {"changed": True, "image": image(sha256=sha256), "warnings": said}
    api.script(UPLOAD, reply(sent))
    result = run(client, path=disk, metadata={"os": "debian"}, format="qcow2")
    assert result["warnings"] == said
    wanted = {
        "name": "tiny",
        "version": "1",
        "sha256": sha256,
        "size_bytes": 300000,
        "metadata": {"os": "debian"},
    }
    assert api.of(APPLY) == [dict(wanted, dry_run=False)]
    sent = api.requests[1]
    assert json.loads(sent.query["request"][0]) == dict(wanted, format="qcow2")
    assert hashlib.sha256(sent.body).hexdigest() == sha256
    assert result["changed"]
    assert result["msg"] == "0.3 MB, sha256 {0}…".format(sha256[:4])
    assert result["image"]["sha256"] == sha256
    assert result["diff"]["after"] == "name: tiny\n"


def test_present_bytes_are_not_sent(api, client, disk, sha256):
    api.script(APPLY, reply(compared(seen=image(sha256=sha256))))
    result = run(client, path=disk)
    assert [request.method for request in api.requests] == [APPLY]
    assert not result["changed"]
    assert result["msg"].endswith("is already present")


def test_an_upload_that_another_one_overtook_changed_nothing(api, client, disk, sha256):
    api.script(APPLY, reply(compared(needs_content=True)))
    api.script(UPLOAD, reply({"changed": False, "image": image(sha256=sha256)}))
    assert run(client, path=disk)["changed"] is False


def test_check_mode_sends_no_bytes(api, client, disk):
    api.script(APPLY, reply(compared(needs_content=True)))
    result = run(client, True, path=disk)
    assert api.of(APPLY)[0]["dry_run"] is True
    assert len(api.requests) == 1
    assert result["changed"]
    assert result["msg"].endswith("would be imported")


def test_a_given_checksum_is_taken_at_its_word(api, client, disk):
    api.script(APPLY, reply(compared(seen=image())))
    run(client, path=disk, sha256=SHA)
    assert api.of(APPLY)[0]["sha256"] == SHA


def new_name(**more):
    """What is said of a name that is new, for a content that the cluster has as old:1."""
    return dict(compared(changed=True, after="name: tiny\n"), **dict(more, same_as="old:1"))


def test_a_file_is_compared_with_its_checksum_when_the_name_is_new(api, client, disk, sha256):
    api.script(APPLY, reply(new_name()))
    for check_mode in (True, False):
        with pytest.raises(ApiError, match="expected abab") as caught:
            run(client, check_mode, path=disk, sha256=SHA)
        assert (caught.value.code, caught.value.field) == ("invalid_argument", "sha256")
    assert all(sent["dry_run"] for sent in api.of(APPLY)), "nothing is recorded"
    result = run(client, path=disk, sha256=sha256)
    assert [sent["dry_run"] for sent in api.of(APPLY)[2:]] == [True, False]
    assert result["msg"].endswith("same content as old:1 and stored only once")


@pytest.mark.parametrize(
    ("source", "method"), [({"node_path": "/a"}, SHARE), ({"url": "https://h/a"}, FETCH)]
)
def test_the_node_reads_the_source_when_the_name_is_new(api, client, source, method):
    done = {"phase": "done", "image": image(), "changed": True, "same_as": "old:1"}
    api.script(APPLY, reply(new_name()))
    api.script(method, lines(done))
    result = run(client, sha256=SHA, **source)
    assert [sent["dry_run"] for sent in api.of(APPLY)] == [True], "nothing is recorded unread"
    assert api.of(method)[0]["sha256"] == SHA
    assert result["msg"].endswith("same content as old:1 and stored only once")


def test_a_checksum_alone_names_what_is_there(api, client):
    api.script(APPLY, reply(new_name(image=image())))
    assert run(client, sha256=SHA)["changed"]
    assert [sent["dry_run"] for sent in api.of(APPLY)] == [False]


def test_a_file_on_the_node_is_shared_when_its_bytes_are_missing(api, client):
    api.script(APPLY, reply(compared(needs_content=True)))
    api.script(
        SHARE,
        lines(
            {"phase": "copying", "image": None, "changed": False},
            {"phase": "done", "image": image(), "changed": True},
        ),
    )
    result = run(client, node_path="/import/tiny.img", sha256=SHA)
    assert api.of(SHARE) == [
        {"name": "tiny", "version": "1", "path": "/import/tiny.img", "sha256": SHA}
    ]
    assert (result["changed"], result["msg"]) == (True, "13.2 MB, sha256 abab…")
    api.script(APPLY, reply(compared(seen=image())))
    assert not run(client, node_path="/import/tiny.img", sha256=SHA)["changed"]
    assert len(api.of(SHARE)) == 1


@pytest.mark.parametrize("changed", [True, False])
def test_without_a_checksum_the_node_decides(api, client, changed):
    api.script(GET, error("not_found", "no image", status=404))
    api.script(SHARE, lines({"phase": "done", "image": image(), "changed": changed}))
    result = run(client, node_path="/import/tiny.img")
    assert result["changed"] is changed
    assert result["diff"]["before"] == ""
    assert 'sha256: "{0}"'.format(SHA) in result["diff"]["after"]


def test_check_mode_without_a_checksum_looks_for_the_record(api, client):
    api.script(GET, error("not_found", "no image", status=404), reply({"image": image()}))
    assert run(client, True, node_path="/import/tiny.img")["changed"]
    api.script(APPLY, reply(compared(seen=image())))
    assert not run(client, True, node_path="/import/tiny.img")["changed"]
    assert api.of(APPLY) == [{"name": "tiny", "version": "1", "sha256": SHA, "dry_run": True}]
    assert api.of(SHARE) == []


def fetched(changed=True, **more):
    return lines({"phase": "done", "image": image(**more), "changed": changed})


def test_a_url_is_fetched_when_its_bytes_are_missing(api, client):
    api.script(APPLY, reply(compared(needs_content=True)))
    api.script(FETCH, fetched())
    result = run(client, url="https://h/a?b", sha256=SHA, format="raw", metadata={"os": "none"})
    wanted = {"name": "tiny", "version": "1", "sha256": SHA, "metadata": {"os": "none"}}
    assert api.of(FETCH) == [dict(wanted, url="https://h/a?b", format="raw")]
    assert (result["changed"], result["msg"]) == (True, "13.2 MB, sha256 abab…")
    api.script(APPLY, reply(compared(seen=image())))
    assert not run(client, url="https://h/a?b", sha256=SHA)["changed"]
    assert run(client, True, url="https://h/a?b", sha256=SHA)["changed"] is False
    assert len(api.of(FETCH)) == 1


def test_a_url_without_a_checksum_is_fetched_once(api, client):
    api.script(GET, error("not_found", "no image", status=404), reply({"image": image()}))
    api.script(FETCH, fetched())
    first = run(client, url="https://h/a")
    assert first["changed"] and 'sha256: "{0}"'.format(SHA) in first["diff"]["after"]
    api.script(APPLY, reply(compared(seen=image())))
    second = run(client, url="https://h/a")
    assert (second["changed"], second["msg"]) == (False, "13.2 MB, sha256 abab… is already present")
    assert api.of(FETCH) == [{"name": "tiny", "version": "1", "url": "https://h/a"}]


def test_a_url_whose_recorded_bytes_are_lost_is_fetched_again(api, client):
    api.script(GET, reply({"image": image()}))
    api.script(APPLY, reply(compared(needs_content=True)))
    api.script(FETCH, fetched(changed=False))
    assert run(client, url="https://h/a")["changed"] is False
    assert len(api.of(FETCH)) == 1


def test_check_mode_fetches_nothing(api, client):
    api.script(GET, error("not_found", "no image", status=404), reply({"image": image()}))
    fresh = run(client, True, url="https://h/a")
    assert (fresh["changed"], fresh["msg"]) == (True, "tiny:1 would be downloaded")
    api.script(APPLY, reply(compared(seen=image())))
    assert not run(client, True, url="https://h/a")["changed"]
    assert api.of(APPLY) == [{"name": "tiny", "version": "1", "sha256": SHA, "dry_run": True}]
    assert api.of(FETCH) == []


def test_an_import_that_ends_early_is_a_failure(api, client):
    api.script(GET, error("not_found", "no image", status=404))
    api.script(SHARE, lines({"phase": "copying", "image": None, "changed": False}))
    with pytest.raises(ApiError, match="without reporting completion"):
        run(client, node_path="/import/tiny.img")


@pytest.mark.parametrize(
    ("check_mode", "changed", "text"),
    [
        (False, True, "tiny:1 deleted"),
        (True, True, "tiny:1 would be deleted"),
        (False, False, "tiny:1 is already absent"),
    ],
)
def test_absent(api, client, check_mode, changed, text):
    api.script(APPLY, reply(compared(changed=changed, before="name: tiny\n")))
    result = run(client, check_mode, state="absent")
    assert api.of(APPLY) == [
        {"name": "tiny", "version": "1", "absent": True, "dry_run": check_mode}
    ]
    assert (result["changed"], result["msg"], result["image"]) == (changed, text, None)


@pytest.mark.parametrize(
    ("given", "field"),
    [({"path": "/none/disk.img"}, "path"), ({"path": "/", "sha256": "abc"}, "sha256")],
)
def test_what_cannot_be_read_is_refused_before_any_call(api, client, given, field):
    with pytest.raises(ApiError) as caught:
        run(client, **given)
    assert caught.value.field == field
    assert api.requests == []


def test_info_filters_by_name_and_version(api, client):
    api.script(LIST, reply({"images": [image(), image(version="2")]}))
    result = info(client, options(IMAGE_INFO, name="tiny", version="2"))
    assert api.of(LIST) == [{"name": "tiny"}]
    assert [one["version"] for one in result["images"]] == ["2"]
    assert len(info(client, options(IMAGE_INFO))["images"]) == 2


def transfer(node, **sources):
    given = [{"node": name, "bytes": count} for name, count in sources.items()]
    return {"node": node, "phase": "done", "reason": "", "problem": "", "sources": given}


def test_copies_are_waited_for_and_who_sent_them_is_said(api, client):
    seen = image(sha256=SHA)
    spread = dict(seen, holders=["demo1", "demo2", "demo3"])
    api.script(GET, reply({"image": seen}), reply({"image": spread}))
    api.script(APPLY, reply(compared(changed=True, seen=seen)))
    done = [transfer("demo2", demo1=9), transfer("demo3", demo1=4, demo2=5)]
    api.script(WATCH, lines({"transfers": []}, {"transfers": done}))
    result = run(client, replicas=3, pinned=["all"], wait_timeout=60)
    (sent,) = api.of(APPLY)
    assert sent["placing"] == {"replicas": 3, "pins": ["*"]}
    assert sent["placing_mask"] == ["pins", "replicas"]
    assert api.of(WATCH)[0]["timeout_seconds"] == 60
    assert result["transferred"] == {"origin": {"demo1": 13}, "peers": {"demo2": 5}}
    assert result["msg"].endswith(", on demo1, demo2, demo3")
    assert result["changed"]


def test_a_new_image_is_placed_after_its_bytes(api, client, disk, sha256):
    new = image(sha256=sha256)
    api.script(APPLY, reply(compared(needs_content=True)), reply(compared(changed=True, seen=new)))
    api.script(UPLOAD, reply({"changed": True, "image": new}))
    result = run(client, path=disk, prefetched=["zone=b"], wait=False)
    assert [request["placing"] for request in api.of(APPLY)] == [{"prefetch": ["zone=b"]}] * 2
    assert "placing" not in json.loads(api.requests[1].query["request"][0])
    assert result["transferred"] == {"origin": {}, "peers": {}}


def test_a_copy_that_does_not_come_fails_the_task(api, client):
    api.script(GET, reply({"image": image()}))
    api.script(APPLY, reply(compared(seen=image())))
    stuck = dict(transfer("demo2"), phase="failed", reason="pinned on demo2", problem="no room")
    api.script(WATCH, lines({"transfers": [stuck]}))
    with pytest.raises(ApiError, match="tiny:1 was not transferred to demo2: no room"):
        run(client, pinned=["demo2"])


def test_without_a_source_the_image_has_to_be_there(api, client):
    api.script(GET, error("not_found", "there is no image tiny:1"))
    with pytest.raises(ApiError, match="set path, node_path or url"):
        run(client, replicas=2)
