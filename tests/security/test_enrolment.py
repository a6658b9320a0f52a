"""Enrolment tokens: format, proof of possession and CA pinning."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax import validate
from blixard.observability.redaction import redact_text
from blixard.security import tokens
from blixard.security.enrolment import mint, parse, with_relays

CA, OTHER_CA = (hashlib.sha256(text).hexdigest() for text in (b"ours", b"theirs"))


def test_every_minted_token_parses_matches_and_pins_its_ca() -> None:
    for _ in range(200):
        text, record = mint(secrets.token_bytes, CA)
        presented = parse(text)
        assert presented.id == record.id
        validate.token_id(record.id)
        assert tokens.matches(record.secret_sha256, presented.secret)
        assert presented.pins(CA)
        assert not presented.pins(OTHER_CA)
        assert not presented.pins(CA[:40])
        assert len(presented.pin) * 4 >= 128
        for shown in (repr(presented), repr(record), redact_text(f"got {text} from")):
            assert presented.secret not in shown


@pytest.mark.parametrize(
    "change",
    [
        lambda t: "",
        lambda t: t + "\n",
        lambda t: t[:-1],
        lambda t: t.replace("blxe_", "blx_"),
        lambda t: t.rpartition("_")[0],
        lambda t: t[:-1] + "g",
        lambda t: t.upper(),
    ],
)
def test_malformed_token_is_rejected_without_echoing_it(change: Callable[[str], str]) -> None:
    text = change(mint(secrets.token_bytes, CA)[0])
    with pytest.raises(BlixardError) as caught:
        parse(text)
    assert caught.value.code is Code.UNAUTHENTICATED
    assert not text or text.strip() not in str(caught.value)


def test_enrolment_and_api_tokens_are_not_interchangeable() -> None:
    with pytest.raises(BlixardError):
        tokens.parse(mint(secrets.token_bytes, CA)[0])
    with pytest.raises(BlixardError):
        parse(tokens.mint(secrets.token_bytes)[0])


def test_token_can_name_a_member_and_its_relays() -> None:
    text, _ = mint(secrets.token_bytes, CA)
    assert (parse(text).peer_id, parse(text).relays) == ("", ())
    for port in (1, 10, 100):  # each length of base64 padding
        relays = ("https://a.example", f"https://[2001:db8::1]:{port}")
        extended = with_relays(text, "ab" * 32, relays)
        presented = parse(extended)
        assert (presented.peer_id, presented.relays) == ("ab" * 32, relays)
        assert presented.secret == parse(text).secret and presented.pins(CA)
        assert presented.secret not in redact_text(extended)
    with pytest.raises(BlixardError, match="not an enrolment token"):
        parse(f"{text}_{'A' * 45}")
