"""Starts consensus: bootstrap, node registration, leader loops and recovery from lost quorum."""
