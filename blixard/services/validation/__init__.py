"""Validation and normalization of requests. Start with `stage`."""
