"""Builds and parses libvirt XML. Start with `domain`."""
