"""Implements SecurityGroupService, which manages security groups."""
