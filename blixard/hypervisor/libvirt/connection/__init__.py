"""Connections to libvirtd, with their threads, timeouts and errors. Start with `main`."""
