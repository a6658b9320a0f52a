"""Implements --if-tenant, which keeps a command away from another tenant's resource.

Names are unique in the cluster, but a resource can be transferred, and a name can be reused.
"""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.model.errors import BlixardError, Code

IfTenant = Annotated[
    str,
    typer.Option(
        "--if-tenant", metavar="TENANT", help="Fail unless the resource belongs to this tenant."
    ),
]


def require_tenant(subject: str, tenant: str, expected: str) -> None:
    """Check --if-tenant for a command whose request has no ``tenant`` field.

    :raises BlixardError: FAILED_PRECONDITION if a tenant is expected, and the subject has another.
    """
    if expected not in {"", tenant}:
        message = f"{subject} belongs to tenant {tenant}: check the name and the tenant"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="tenant")
