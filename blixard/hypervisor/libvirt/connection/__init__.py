"""Connections to libvirtd, with their timeouts and errors. Start with `main`."""
