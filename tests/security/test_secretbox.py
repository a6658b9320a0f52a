"""Encryption of secrets at rest, and handling of the key file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.secret import Sealed, user_data_of
from blixard.security import keyfiles
from blixard.security.secretbox import KEY_FILE, SecretBox, open_box

TEXT = "password: correct horse\n"
CONTEXT = user_data_of("u1")


@pytest.fixture
def pki(tmp_path: Path) -> Path:
    return tmp_path / "pki"


@pytest.fixture
def box(pki: Path) -> SecretBox:
    return open_box(pki, required_key_ids=frozenset())


def flip(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def expect_error(call: object, *arguments: object, **keywords: object) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        call(*arguments, **keywords)  # type: ignore[operator]
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert "horse" not in str(caught.value)
    return caught.value


def test_sealed_text_round_trips(box: SecretBox, pki: Path) -> None:
    sealed = box.seal(TEXT, CONTEXT)
    assert TEXT.encode() not in sealed.box + sealed.wrapped_key
    assert open_box(pki, required_key_ids=frozenset({sealed.key_id})).open(sealed, CONTEXT) == TEXT


def test_sealing_twice_gives_different_ciphertexts_and_the_same_fingerprint(box: SecretBox) -> None:
    first, second = box.seal(TEXT, CONTEXT), box.seal(TEXT, CONTEXT)
    assert first.box[12:] != second.box[12:]
    assert first.wrapped_key != second.wrapped_key
    assert first.fingerprint == second.fingerprint == box.fingerprint(TEXT)
    assert box.seal(TEXT + " ", CONTEXT).fingerprint != first.fingerprint
    assert box.fingerprint("") == ""


def test_fingerprints_of_two_clusters_differ(box: SecretBox) -> None:
    assert SecretBox(bytes(32)).fingerprint(TEXT) != box.fingerprint(TEXT)


def test_sealing_matches_the_known_answer() -> None:
    """Key derivation and layout must not change, because existing logs contain sealed texts."""
    random_values = iter([b"\x01" * 32, b"\x02" * 12, b"\x03" * 12])
    box = SecretBox(bytes(range(32)), random=lambda size: next(random_values))
    sealed = box.seal("#cloud-config\n", "vm/u1/user_data")
    assert sealed == Sealed(
        key_id="c523be01652af85f",
        wrapped_key=bytes.fromhex(
            "020202020202020202020202cbc37224602e7417c6fb25315133e3314be37645"
            "2dc2b4f97106bd73ff477efe0169709f209a5df91f42e950bbcc4be7"
        ),
        box=bytes.fromhex(
            "030303030303030303030303db0278f58ae01a0ac292800eab13e81696061024efbc84a493f464b96dc3"
        ),
        fingerprint="c753fc8f3e58573d5d79ff2c6efe72ea944209d6a2ea61d3a859c7158764fcac",
    )


@pytest.mark.parametrize("field", ["box", "wrapped_key"])
@pytest.mark.parametrize("at", [0, 12, -1])
def test_a_changed_byte_is_refused(box: SecretBox, field: str, at: int) -> None:
    sealed = box.seal(TEXT, CONTEXT)
    data: bytes = getattr(sealed, field)
    changed = replace(sealed, **{field: flip(data, at % len(data))})
    assert "damaged" in str(expect_error(box.open, changed, CONTEXT))


def test_truncated_box_is_rejected(box: SecretBox) -> None:
    sealed = box.seal(TEXT, CONTEXT)
    for length in (0, 5, 12, 20):
        expect_error(box.open, replace(sealed, box=sealed.box[:length]), CONTEXT)


def test_box_opens_only_with_its_own_context(box: SecretBox) -> None:
    expect_error(box.open, box.seal(TEXT, CONTEXT), user_data_of("u2"))


def test_key_mismatch_names_both_key_ids(box: SecretBox) -> None:
    other = SecretBox(bytes(32))
    error = expect_error(other.open, box.seal(TEXT, CONTEXT), CONTEXT)
    assert box.key_id in str(error) and other.key_id in str(error)


def test_repr_reveals_neither_the_key_nor_the_text(box: SecretBox, pki: Path) -> None:
    encoded = (pki / KEY_FILE).read_text().split()[1]
    shown = repr(box) + repr(box.seal(TEXT, CONTEXT))
    assert encoded not in shown
    assert "horse" not in shown and "wrapped" not in shown


def test_key_file_is_private_and_created_once(box: SecretBox, pki: Path) -> None:
    path = pki / KEY_FILE
    assert (path.stat().st_mode & 0o777, pki.stat().st_mode & 0o777) == (0o600, 0o700)
    before = path.read_bytes()
    assert open_box(pki, required_key_ids=frozenset()).key_id == box.key_id
    assert path.read_bytes() == before


def test_missing_key_that_is_required_is_not_regenerated(box: SecretBox, pki: Path) -> None:
    (pki / KEY_FILE).unlink()
    error = expect_error(open_box, pki, required_key_ids=frozenset({box.key_id}))
    assert f"{pki / KEY_FILE} is missing" in str(error)
    assert not (pki / KEY_FILE).exists()


def test_another_key_is_refused(box: SecretBox, pki: Path) -> None:
    (pki / KEY_FILE).unlink()
    new = open_box(pki, required_key_ids=frozenset())
    error = expect_error(open_box, pki, required_key_ids=frozenset({box.key_id}))
    assert box.key_id in str(error) and new.key_id in str(error)


@pytest.mark.parametrize("content", [b"", b"x", b"blixard-secrets-key-1 AAAA\n", b"\xff" * 60])
def test_a_damaged_key_is_refused(box: SecretBox, pki: Path, content: bytes) -> None:
    (pki / KEY_FILE).write_bytes(content)
    expect_error(open_box, pki, required_key_ids=frozenset())
    assert (pki / KEY_FILE).read_bytes() == content


def test_a_key_that_others_can_read_is_refused(box: SecretBox, pki: Path) -> None:
    (pki / KEY_FILE).chmod(0o640)
    assert "0640" in str(expect_error(open_box, pki, required_key_ids=frozenset()))


@pytest.mark.parametrize("step", ["fsync", "replace"])
def test_a_write_that_fails_leaves_no_key(
    pki: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    def fail(*_: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail) if step == "fsync" else patch.setattr(
            Path, "replace", fail
        )
        with pytest.raises(BlixardError) as caught:
            open_box(pki, required_key_ids=frozenset())
    assert caught.value.code is Code.UNAVAILABLE
    assert list(pki.iterdir()) == []


def test_temporary_file_of_a_killed_writer_is_removed(pki: Path) -> None:
    pki.mkdir(mode=0o700)
    (pki / f"{keyfiles._TEMPORARY_PREFIX}abc").write_bytes(b"half a key")
    open_box(pki, required_key_ids=frozenset())
    assert [path.name for path in pki.iterdir()] == [KEY_FILE]
