"""Detects and parses image formats, and defines chunks and manifests. Start with `detect`."""
