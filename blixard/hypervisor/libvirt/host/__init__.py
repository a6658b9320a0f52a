"""Probes the host's QEMU, accelerator and CPU."""
