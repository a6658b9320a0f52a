"""Starts consensus: bootstrap, registration, the cluster loops and recovery from lost quorum."""
