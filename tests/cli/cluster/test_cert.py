"""``blixard cert``."""

from __future__ import annotations

import json

from blixard.model import requests as r
from blixard.model.cluster import Certificate, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.services.base.call import Call
from tests.cli.conftest import Run
from tests.support import replies
from tests.support.api_node import ApiNode


def certificate(number: int, *, voter: bool = True) -> r.MemberCertificateReply:
    name = f"demo{number}"
    return r.MemberCertificateReply(
        name=name,
        id=number,
        certificate=Certificate(
            serial=f"{number}0",
            sha256=f"{number}" * 64,
            names=(name, f"blixard://c0ffee/{name}/{number}"),
            not_before_ms=1_800_000_000_000,
            not_after_ms=1_830_000_000_000,
        ),
        renews_at_ms=1_820_000_000_000 if voter else 0,
        ca=Certificate(sha256="ab" * 32, not_after_ms=2_000_000_000_000),
        has_ca_key=voter,
        peer_id=f"{number}" * 64,
    )


async def test_cert_show_output(run: Run, cluster: ApiNode) -> None:
    cluster.answer("GetMemberCertificate", certificate(1))
    assert (await run("cert", "show")).out == (
        " member        demo1\n"
        " number        1\n"
        f" peer id       {'1' * 64}\n"
        " names         demo1, blixard://c0ffee/demo1/1\n"
        " serial        10\n"
        f" sha256        {'1' * 64}\n"
        " valid from    2027-01-15 08:00:00 UTC\n"
        " valid until   2027-12-28 13:20:00 UTC\n"
        " next renewal  2027-09-03 19:33:20 UTC\n"
        "\n"
        f" ca sha256    {'ab' * 32}\n"
        " valid until  2033-05-18 03:33:20 UTC\n"
        " ca key       on this node\n"
    )
    as_json = json.loads((await run("cert", "show", "-o", "json")).out)
    assert (as_json["name"], as_json["ca"]["sha256"]) == ("demo1", "ab" * 32)


async def test_cert_show_all_reports_unreachable_members(run: Run, cluster: ApiNode) -> None:
    certificates = {"demo1": certificate(1), "demo2": certificate(2, voter=False)}

    async def get_certificate(call: Call) -> r.MemberCertificateReply:
        if call.request.name not in certificates:
            raise BlixardError(Code.FAILED_PRECONDITION, f"cannot reach {call.request.name}:7002")
        return certificates[call.request.name]

    cluster.override("GetMemberCertificate", get_certificate)
    learner = replies.member("demo2", role=MemberRole.LEARNER)
    cluster.answer("ListMembers", replies.members(learner))
    result = await run("cert", "show", "--all")
    assert result.code == 0
    assert [line.split()[0] for line in result.out.splitlines()] == ["NAME", "demo1", "demo2"]
    assert "never: the CA expires at the same time" in result.out.splitlines()[2]

    unreachable = replies.member("demo3", MemberState.UNREACHABLE)
    cluster.answer("ListMembers", replies.members(learner, unreachable))
    result = await run("cert", "show", "--all", "-o", "json")
    assert [load["name"] for load in json.loads(result.out)] == ["demo1", "demo2"]
    assert (result.code, result.err) == (1, "demo3 did not respond: cannot reach demo3:7002\n")
    assert (await run("cert", "show", "demo1", "--all")).code == 2


async def test_cert_renew_prints_the_new_certificate(run: Run, cluster: ApiNode) -> None:
    cluster.answer("RenewMemberCertificate", certificate(1))
    result = await run("cert", "renew")
    assert result.out == "demo1 has a new certificate, valid until 2027-12-28 13:20:00 UTC\n"
    created = json.loads((await run("cert", "renew", "demo1", "-o", "json")).out)
    assert (created["certificate"]["serial"], cluster.names()) == (
        "10",
        ["RenewMemberCertificate"] * 2,
    )
    unknown = await run("cert", "show", "demo9")
    assert (unknown.code, unknown.err.splitlines()[-1]) == (1, "hint: blixard cluster status")
