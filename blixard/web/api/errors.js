/** An error of the API, or the failure to reach the node (code "unavailable", reason "unreachable"). */
export class ApiError extends Error {
  /** @param {{code: Schema<"Code">, message: string, field?: string, reason?: string, retry_after?: number | null}} body */
  constructor({ code, message, field = "", reason = "", retry_after = null }) {
    super(message);
    this.name = "ApiError";
    this.code = code;
    /** The dotted path of the request field that caused the error, or empty. */
    this.field = field;
    this.reason = reason;
    this.retryAfterSeconds = retry_after;
  }

  /** Whether the same request can succeed later. After such an error, a change may or may not have been applied. */
  get transient() {
    return this.code === "unavailable" || this.code === "deadline_exceeded";
  }
}

export function unreachable() {
  const message = `The node at ${location.host} does not answer.`;
  return new ApiError({ code: "unavailable", reason: "unreachable", message });
}

/**
 * Converts the body of a failed HTTP reply. A reverse proxy answers with its own page instead of the API's JSON.
 * @param {number} status
 * @param {string} body
 */
export function errorFromReply(status, body) {
  try {
    return new ApiError(JSON.parse(body).error);
  } catch {
    const code = status >= 502 && status <= 504 ? "unavailable" : "internal";
    return new ApiError({ code, message: `The server answered with the HTTP status ${status}.` });
  }
}

/** @param {unknown} error */
export function asApiError(error) {
  if (error instanceof ApiError) return error;
  return new ApiError({ code: "internal", message: error instanceof Error ? error.message : String(error) });
}

/** @param {unknown} error */
export function isAbort(error) {
  return error instanceof DOMException && error.name === "AbortError";
}
