"""Reads, searches and verifies the audit log, and records denials. Start with `service`."""
