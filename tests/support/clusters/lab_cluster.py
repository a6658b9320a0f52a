"""A cluster on a lab's hosts, for tests of host failures."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.transport.endpoint import Endpoint
from tests.support.clusters.lab import Lab
from tests.support.clusters.load import Load
from tests.support.waiting import wait_until


class LabCluster:
    """The cluster that the first host bootstraps. All methods require a running lab.

    :param names: the hosts that become members.
    :param directory: where to store the CA certificate.
    """

    def __init__(self, lab: Lab, names: tuple[str, ...], directory: Path) -> None:
        self.lab = lab
        self.names = names
        for name in names[1:]:
            self.join(name)
        self.wait_converged()
        ca = directory / "ca.pem"
        ca.write_text(lab.run_on(names[0], "cat /var/lib/blixard/ca.pem"))
        token = lab.run_on(names[0], "blixard token create --name tests --role admin --quiet")
        self._addresses = {name: line.split()[1] for name, line in lab.status().items()}
        self._credentials = Credentials(token=token, ca_file=str(ca))

    def create_enrolment_token(self, *options: str) -> str:
        """Create an enrolment token."""
        return self.lab.run_on(self.names[0], f"blixard cluster token create {' '.join(options)}")

    def join(self, name: str) -> None:
        """Join a standalone or removed host to the cluster."""
        error = attempt_to_join(self.lab, name, self.create_enrolment_token(), self.names[0])
        assert not error, error

    def members(self, name: str) -> list[dict[str, Any]]:
        """Return the members as reported by one host."""
        status = json.loads(self.lab.run_on(name, "blixard cluster status -o json"))
        found: list[dict[str, Any]] = status["members"]
        return found

    def leader(self, seen_by: str = "") -> str:
        """Return the leader as reported by one host, or '' if there is none."""
        members = self.members(seen_by or self.names[0])
        return next((member["name"] for member in members if member["leads"]), "")

    def wait_converged(self) -> None:
        """Wait until every member is a voter and has caught up."""

        def is_converged() -> bool:
            found = self.lab.try_run("ssh", self.names[0], "blixard cluster status -o json")
            if found.returncode:
                return False
            members = json.loads(found.stdout)["members"]
            ready = {
                member["name"]
                for member in members
                if member["votes"] and member["state"] == "ready"
            }
            return ready == set(self.names) and any(member["leads"] for member in members)

        wait_until(is_converged)

    def load(self) -> Load:
        """Return a load whose clients run on this machine and call all members."""
        return Load({name: self._endpoint(name) for name in self.names})

    def _endpoint(self, name: str) -> Endpoint:
        return open_wire(parse(f"https://{self._addresses[name]}:8001"), self._credentials)

    async def check(self, load: Load) -> None:
        """Assert that every member has all the writes that were acknowledged to the load."""
        for name in self.names:
            async with AsyncClient(wire=self._endpoint(name)) as client:
                await load.check(client)


def attempt_to_join(lab: Lab, name: str, token: str, member: str) -> str:
    """Try to join a host. Return the error text, or '' on success."""
    join = f"echo '{token}' | blixard cluster join {member}:8001 --token-file -"
    done = lab.try_run("ssh", name, join)
    return done.stderr if done.returncode else ""
