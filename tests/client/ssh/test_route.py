"""What OpenSSH says of a host, as a route."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.client.grammar import read
from blixard.client.ssh.route import parse_route, route_to
from blixard.model.errors import BlixardError
from tests.support.ssh.ssh_home import SshHome

SAID = """\
user anna
hostname 10.0.0.1
port 2222
identitiesonly yes
identityfile /keys/a
identityfile /keys/b
globalknownhostsfile /etc/known
userknownhostsfile /home/anna/known /home/anna/known2
proxyjump bob@gate:2200,inner
proxycommand nc %h %p
"""


def test_every_part_is_taken() -> None:
    route = parse_route(SAID, read("ssh://node1"))
    assert (route.user, route.host, route.port) == ("anna", "10.0.0.1", 2222)
    assert (str(route), route.known_as) == ("anna@10.0.0.1:2222", ("10.0.0.1", 2222))
    assert (route.identities, route.identities_only) == ((Path("/keys/a"), Path("/keys/b")), True)
    assert [path.name for path in route.known_hosts] == ["known", "known2", "known"]
    assert [str(hop) for hop in route.jumps] == ["ssh://bob@gate:2200", "ssh://inner"]
    assert route.command == "nc 10.0.0.1 2222"


def test_a_proxy_command_is_expanded_in_one_pass() -> None:
    options = "hostname fe80::1%p1\nport 22\nuser anna\nproxycommand go %%h %%%p %h %r 100%%\n"
    assert parse_route(options, read("ssh://node1")).command == "go %h %22 fe80::1%p1 anna 100%"


def test_an_alias_has_no_port() -> None:
    route = parse_route(f"{SAID}hostkeyalias cluster\n", read("ssh://node1"))
    assert route.known_as == ("cluster", 22)


def test_without_openssh_the_address_says_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    route = route_to(read("ssh://anna@node1:2222"))
    assert (str(route), route.command, route.jumps) == ("anna@node1:2222", "", ())
    assert Path("~/.ssh/known_hosts").expanduser() in route.known_hosts


def test_a_wrong_configuration_is_named(home: SshHome) -> None:
    home.write("Porrt 22")
    with pytest.raises(BlixardError, match="porrt") as caught:
        route_to(read("ssh://node1"))
    assert caught.value.field == "endpoint"
