"""Builds the parts of high availability."""
