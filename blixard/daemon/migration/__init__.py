"""Connects migrations to the tunnel process."""
