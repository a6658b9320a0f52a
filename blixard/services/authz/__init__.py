"""Decides whether a role, tenant or policy allows an action. Start with `authorizer`."""
