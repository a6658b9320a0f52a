"""Generates man pages and reference tables from the command tree, daemon options and settings."""
