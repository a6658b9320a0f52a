"""Adds Microsoft's 2023 certificates to UEFI variable stores. Start with `enrolment`."""
