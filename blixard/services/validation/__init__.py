"""Validates and normalizes requests. Start with `fields`, which has the shared field rules."""
