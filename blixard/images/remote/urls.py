"""Validates import URLs and redirect targets. No I/O."""

from __future__ import annotations

import re
from ipaddress import ip_address
from urllib.parse import unquote_to_bytes

from yarl import URL

from blixard.model.errors import BlixardError, Code, invalid

URL_MAX = 4096
WEB_SCHEMES = ("http", "https")
SCHEMES = (*WEB_SCHEMES, "sftp")

_VISIBLE = re.compile(r"[!-~]+")
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
_HOST = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]{0,251}[A-Za-z0-9_])?\.?")


def parse_url(text: str) -> URL:
    """Parse an http, https or sftp URL as it is, because normalising would break a signed URL.

    :raises BlixardError: INVALID_ARGUMENT, field ``url``. The message quotes at most the scheme,
        because the rest of the URL may contain a secret.
    """
    if not text:
        raise invalid("url", "missing: the http, https or sftp URL of a disk image")
    if len(text) > URL_MAX:
        raise invalid("url", f"the URL has {len(text)} characters; the maximum is {URL_MAX}")
    if not _VISIBLE.fullmatch(text) or "\\" in text:
        raise invalid("url", "the URL contains invalid characters: percent-encode them")
    try:
        url = URL(text, encoded=True)
        port, host = url.port, url.raw_host
    except ValueError:
        raise invalid("url", "not a valid URL: use the form https://HOST/PATH") from None
    if url.scheme not in SCHEMES:
        raise invalid("url", f"{url.scheme[:20]!r} is not one of {', '.join(SCHEMES)}")
    if url.scheme == "sftp":
        _check_sftp(url, text)
    elif "@" in url.raw_authority:
        raise invalid(
            "url",
            "the URL must not contain a user name or password: pass them separately (--user; "
            "username and password)",
        )
    if not host or port == 0 or not _is_host(host):
        raise invalid("url", "the URL has no valid host: use the form https://HOST/PATH")
    return url.with_fragment(None)


def redirect_target(url: URL, location: str) -> URL:
    """Return the target of a redirect.

    :raises BlixardError: FAILED_PRECONDITION, field ``url``, if the target is not a valid http or
        https URL, or if the redirect goes from https to http.
    """
    try:
        target = parse_url(str(url.join(URL(location, encoded=True))))
        if target.scheme not in WEB_SCHEMES:
            raise invalid("url", f"{target.scheme!r} is not one of {', '.join(WEB_SCHEMES)}")
    except (BlixardError, ValueError) as error:
        reason = (
            error.message if isinstance(error, BlixardError) else "the target is not a valid URL"
        )
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{redact_url(url)} redirects to a location that is not allowed: {reason}",
            field="url",
        ) from None
    if url.scheme == "https" and target.scheme == "http":
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{redact_url(url)} redirects from https to {redact_url(target)}, which is not "
            "protected by TLS",
            field="url",
        )
    return target


def have_same_origin(original: URL, other: URL) -> bool:
    """Return whether two URLs have the same origin, and so may receive the same credentials."""
    first, second = (
        (url.scheme, (url.raw_host or "").lower(), url.port) for url in (original, other)
    )
    return first == second


def redact_url(url: URL) -> str:
    """Format a URL for messages and logs, without the query, which holds a signed URL's secret."""
    return str(url.with_query(None).with_fragment(None))


def sftp_path(url: URL) -> bytes:
    """Return the percent-decoded absolute path of an sftp URL."""
    return unquote_to_bytes(url.raw_path)


def _check_sftp(url: URL, text: str) -> None:
    if url.raw_password is not None or ":" in url.raw_authority.rpartition("@")[0]:
        raise invalid(
            "url", "the URL must not contain a password: the login uses images.sftp_key_file"
        )
    if not _USER.fullmatch(url.raw_user or ""):
        raise invalid("url", "the URL has no valid user name: use the form sftp://USER@HOST/PATH")
    if "?" in text:
        raise invalid("url", "an sftp URL cannot have a query: write ? in a file name as %3F")
    if url.raw_path in {"", "/"} or b"\0" in sftp_path(url):
        raise invalid("url", "the URL has no valid file path: use the form sftp://USER@HOST/PATH")


def _is_host(host: str) -> bool:
    if ":" in host:
        try:
            return "%" not in host and ip_address(host).version == 6
        except ValueError:
            return False
    return _HOST.fullmatch(host) is not None
