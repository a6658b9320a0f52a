"""Connects migrations to the helper process that tunnels their streams between nodes."""
