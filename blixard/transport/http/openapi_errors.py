"""The error responses of the OpenAPI document. One schema gives clients one error class."""

from __future__ import annotations

from blixard.model.errors import Code, Reason
from blixard.schema.json_schema import Json, reference
from blixard.transport.http.codec import JSON
from blixard.transport.status import HTTP_STATUS, TOO_LONG, TOO_OFTEN

WRONG_VERB = 405

_MEANING = {
    Code.INVALID_ARGUMENT: "change the request; `field` names what is wrong",
    Code.UNAUTHENTICATED: "bring a valid token",
    Code.PERMISSION_DENIED: "the token's role may not do that",
    Code.NOT_FOUND: "name something that exists",
    Code.ALREADY_EXISTS: "choose another name",
    Code.FAILED_PRECONDITION: "change the system's state first",
    Code.CONFLICT: "read again and retry",
    Code.RESOURCE_EXHAUSTED: "free something, or ask for less",
    Code.UNAVAILABLE: "retry later; `Retry-After` says when",
    Code.DEADLINE_EXCEEDED: "outcome unknown, or not reached in time",
    Code.UNSUPPORTED: "this version cannot do that",
    Code.INTERNAL: "a defect: report it",
}
_BESIDES = {
    WRONG_VERB: "`invalid_argument`: use the verb that `Allow` names",
    TOO_LONG: "`resource_exhausted`: the request is too long",
    TOO_OFTEN: "`resource_exhausted`: too many calls; `Retry-After` says when to come back",
}
STATUSES = sorted({*HTTP_STATUS.values(), *_BESIDES})

_RETRY_AFTER = {
    "Retry-After": {
        "description": "Whole seconds; `retry_after` in the body is exact.",
        "schema": {"type": "integer"},
    }
}
_HEADERS: dict[int, Json] = {
    401: {"WWW-Authenticate": {"description": "`Bearer`.", "schema": {"type": "string"}}},
    WRONG_VERB: {"Allow": {"description": "The path's verb.", "schema": {"type": "string"}}},
    412: _RETRY_AFTER,
    TOO_OFTEN: _RETRY_AFTER,
    503: _RETRY_AFTER,
}
SCHEMAS: Json = {
    "ErrorBody": {
        "type": "object",
        "required": ["code", "message", "field", "retry_after"],
        "properties": {
            "code": reference("Code"),
            "message": {"type": "string", "description": "One sentence for a person."},
            "field": {
                "type": "string",
                "description": "Dotted path of the request field concerned, or empty.",
            },
            "retry_after": {
                "type": ["number", "null"],
                "format": "double",
                "description": "Seconds after which a retry makes sense.",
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
        "description": "What went wrong, named by what the caller can do next.",
        "enum": [code.value for code in Code],
    },
}


def responses() -> Json:
    """Return the response components to which `errors` refers."""
    return {f"Error{status}": _response(status) for status in STATUSES}


def errors(*statuses: int) -> Json:
    """Return an operation's error responses for these statuses, by default for all."""
    return {str(s): {"$ref": f"#/components/responses/Error{s}"} for s in statuses or STATUSES}


def refusal(text: str) -> Json:
    """Return a response that contains an error object."""
    return {"description": text, "content": {JSON: {"schema": reference("ErrorReply")}}}


def _response(status: int) -> Json:
    meanings = (f"`{code.value}`: {_MEANING[code]}" for code in Code if HTTP_STATUS[code] == status)
    found = refusal(_BESIDES.get(status) or "; ".join(meanings))
    return {**found, "headers": _HEADERS[status]} if status in _HEADERS else found
