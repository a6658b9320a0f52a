"""Converts between XML text and elements."""

from __future__ import annotations

from xml.etree.ElementTree import Element, fromstring, tostring


def from_xml(xml: str) -> Element:
    """Parse XML from Blixard or libvirtd. Raises ParseError if it is malformed."""
    # S314 concerns untrusted XML. This XML comes from Blixard or from libvirtd, which is root.
    return fromstring(xml)  # noqa: S314


def to_xml(element: Element) -> str:
    """Return an element as the text that libvirt's calls take."""
    return tostring(element, encoding="unicode")
