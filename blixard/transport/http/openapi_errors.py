"""The error responses of the OpenAPI document.

All responses use the same schema, so that a generated client needs only one error class.
"""

from __future__ import annotations

from blixard.model.errors import Code, Reason
from blixard.schema.json_schema import Json, reference
from blixard.transport.http.codec import JSON
from blixard.transport.status import CONTENT_TOO_LARGE, HTTP_STATUS, TOO_MANY_REQUESTS

METHOD_NOT_ALLOWED = 405

_CODE_DESCRIPTIONS = {
    Code.INVALID_ARGUMENT: "correct the request; `field` names the invalid field",
    Code.UNAUTHENTICATED: "send a valid token",
    Code.PERMISSION_DENIED: "the token's role does not permit this call",
    Code.NOT_FOUND: "the resource does not exist",
    Code.ALREADY_EXISTS: "choose another name",
    Code.FAILED_PRECONDITION: "the current state does not allow this call; change the state first",
    Code.CONFLICT: "the resource changed concurrently; read it again and retry",
    Code.RESOURCE_EXHAUSTED: "free resources, or request fewer",
    Code.UNAVAILABLE: "retry after the time in `Retry-After`",
    Code.DEADLINE_EXCEEDED: "the call timed out; its outcome may be unknown",
    Code.UNSUPPORTED: "not supported by this version",
    Code.INTERNAL: "an internal error; report it as a bug",
}
_OTHER_STATUS_DESCRIPTIONS = {
    METHOD_NOT_ALLOWED: "`invalid_argument`: use the HTTP method named in `Allow`",
    CONTENT_TOO_LARGE: "`resource_exhausted`: the request is too long",
    TOO_MANY_REQUESTS: (
        "`resource_exhausted`: rate limit exceeded; retry after the time in `Retry-After`"
    ),
}
STATUSES = sorted({*HTTP_STATUS.values(), *_OTHER_STATUS_DESCRIPTIONS})

_RETRY_AFTER = {
    "Retry-After": {
        "description": (
            "Seconds to wait, as an integer; `retry_after` in the body has the exact value."
        ),
        "schema": {"type": "integer"},
    }
}
_HEADERS: dict[int, Json] = {
    401: {"WWW-Authenticate": {"description": "`Bearer`.", "schema": {"type": "string"}}},
    METHOD_NOT_ALLOWED: {
        "Allow": {
            "description": "The HTTP method that the path accepts.",
            "schema": {"type": "string"},
        }
    },
    412: _RETRY_AFTER,
    TOO_MANY_REQUESTS: _RETRY_AFTER,
    503: _RETRY_AFTER,
}
SCHEMAS: Json = {
    "ErrorBody": {
        "type": "object",
        "required": ["code", "message", "field", "retry_after"],
        "properties": {
            "code": reference("Code"),
            "message": {
                "type": "string",
                "description": "A human-readable description of the error.",
            },
            "field": {
                "type": "string",
                "description": "Dotted path of the request field that caused the error, or empty.",
            },
            "retry_after": {
                "type": ["number", "null"],
                "format": "double",
                "description": "Seconds to wait before a retry.",
            },
            "reason": {
                "type": "string",
                "description": (
                    "Identifies the cause where `code` and `field` do not. Later versions add "
                    "values."
                ),
                "examples": [reason.value for reason in Reason],
            },
        },
    },
    "ErrorReply": {
        "type": "object",
        "required": ["error"],
        "properties": {"error": reference("ErrorBody")},
    },
    "Code": {
        "type": "string",
        "description": "The kind of error, classified by what the caller can do next.",
        "enum": [code.value for code in Code],
    },
}


def responses() -> Json:
    """Return the response components to which `errors` refers."""
    return {f"Error{status}": _status_response(status) for status in STATUSES}


def errors(*statuses: int) -> Json:
    """Return an operation's error responses for these statuses, by default for all."""
    return {str(s): {"$ref": f"#/components/responses/Error{s}"} for s in statuses or STATUSES}


def error_response(text: str) -> Json:
    """Return a response that contains an error object."""
    return {"description": text, "content": {JSON: {"schema": reference("ErrorReply")}}}


def _status_response(status: int) -> Json:
    meanings = (
        f"`{code.value}`: {_CODE_DESCRIPTIONS[code]}"
        for code in Code
        if HTTP_STATUS[code] == status
    )
    response = error_response(_OTHER_STATUS_DESCRIPTIONS.get(status) or "; ".join(meanings))
    return {**response, "headers": _HEADERS[status]} if status in _HEADERS else response
