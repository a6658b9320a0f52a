"""The feature level of requests that add or remove single labels and rules."""

from __future__ import annotations
