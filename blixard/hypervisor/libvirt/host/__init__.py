"""Probes the host's accelerator and CPU."""
