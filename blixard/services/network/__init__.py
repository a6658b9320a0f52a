"""Implements NetworkService, which manages cluster networks."""
