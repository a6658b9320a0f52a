// Calls the public HTTP API of the node that served the page. See docs/reference/api.md.
import { sleep } from "../lib/timing.js";
import { ApiError, errorFromReply, unreachable } from "./errors.js";
import { newRequestId } from "./request-id.js";
import { rejectedToken, token } from "./token.js";

export { ApiError };

/** @typedef {{signal?: AbortSignal, requestId?: string, bearer?: string}} Options */

/** The address is relative to this module, so that the UI also works below a reverse proxy's path prefix. */
const API_ROOT = new URL("../../", import.meta.url);
const RETRY_DELAYS_MS = [300, 1200];
const MAX_RETRY_DELAY_MS = 5000;

/**
 * @param {Options} options
 * @returns {Record<string, string>}
 */
function headers({ requestId = newRequestId(), bearer = token.value }) {
  return {
    "Blixard-Caller": "web UI",
    "Blixard-Request-Id": requestId,
    ...(bearer && { Authorization: `Bearer ${bearer}` }),
  };
}

/**
 * Reports a rejected token to the session, which then asks the user to sign in again.
 * @param {ApiError} error
 * @param {string} bearer
 */
function noted(error, bearer) {
  if (error.code === "unauthenticated" && bearer) rejectedToken.set(bearer);
  return error;
}

/**
 * Converts the exceptions of `fetch` and of reading a body. An abort stays an abort.
 * @template T
 * @param {Promise<T>} transfer
 * @param {AbortSignal | undefined} signal
 */
function overNetwork(transfer, signal) {
  return transfer.catch((error) => {
    throw signal?.aborted ? error : unreachable();
  });
}

/**
 * @param {string} path
 * @param {object | undefined} body a JSON body, or undefined for a GET request
 * @param {Options} options
 */
async function send(path, body, { signal, requestId, bearer = token.value }) {
  const request = fetch(new URL(path, API_ROOT), {
    method: body ? "POST" : "GET",
    headers: { ...headers({ requestId, bearer }), "Content-Type": "application/json" },
    body: body && JSON.stringify(body),
    cache: "no-store",
    signal,
  });
  const response = await overNetwork(request, signal);
  if (response.ok) return response;
  throw noted(errorFromReply(response.status, await overNetwork(response.text(), signal)), bearer);
}

/**
 * Sends one request to a path outside `/v1`, such as "ticket", and returns the JSON reply. It is not retried.
 * @param {string} path
 * @param {object} [body] omitted for a GET request
 * @param {Options} [options]
 */
export async function requestJson(path, body, options = {}) {
  return JSON.parse(await overNetwork((await send(path, body, options)).text(), options.signal));
}

/**
 * Calls a unary method. Transient errors are retried with the same request ID, so a change is applied at most once.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M>} request
 * @param {Options} [options]
 * @returns {Promise<ReplyOf<M>>}
 */
export function call(method, request, options = {}) {
  return callToEnd(method, request, options);
}

/**
 * Calls a unary method like `call`, or reads a stream to its end and returns the last item.
 * @template {Method} M
 * @param {M} method
 * @param {object} request
 * @param {Options & {onItem?: (item: ReplyOf<M>) => void}} [options]
 * @returns {Promise<ReplyOf<M>>}
 */
export async function callToEnd(method, request, options = {}) {
  const response = await sendWithRetries(`v1/${method}`, request, options);
  if (!response.headers.get("Content-Type")?.includes("ndjson")) {
    return JSON.parse(await overNetwork(response.text(), options.signal));
  }
  let last;
  for await (last of readItems(response, options)) options.onItem?.(last);
  return last;
}

/**
 * @param {string} path
 * @param {object} body
 * @param {Options} options
 */
async function sendWithRetries(path, body, options) {
  const repeatable = { ...options, requestId: options.requestId ?? newRequestId() };
  for (const delay of RETRY_DELAYS_MS) {
    try {
      return await send(path, body, repeatable);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const rateLimited = error.code === "resource_exhausted" && error.retryAfterSeconds !== null;
      if (error.code !== "unavailable" && !rateLimited) throw error;
      await sleep(Math.min(MAX_RETRY_DELAY_MS, Math.max(delay, 1000 * (error.retryAfterSeconds ?? 0))), options.signal);
    }
  }
  return send(path, body, repeatable);
}

/**
 * Calls a server-streaming method. A browser has only six connections to a node for all its tabs, and a stream
 * occupies one of them: end it as soon as its screen is left.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M>} request
 * @param {Options} [options]
 * @returns {AsyncGenerator<ReplyOf<M>>}
 */
export async function* stream(method, request, options = {}) {
  yield* readItems(await send(`v1/${method}`, request, options), options);
}

/**
 * @param {Response} response
 * @param {Options} options
 */
async function* readItems(response, { signal, bearer = token.value }) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let pending = "";
  try {
    for (;;) {
      const { value, done } = await overNetwork(reader.read(), signal);
      if (done) return;
      const lines = (pending + value).split("\n");
      pending = lines.pop() ?? "";
      for (const line of lines.filter(Boolean)) yield parseItem(line, bearer);
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/**
 * Parses one item of a stream or WebSocket, and throws if the item is an error.
 * @param {string} text
 */
export function parseItem(text, bearer = token.value) {
  const item = JSON.parse(text);
  if (item.error?.code) throw noted(new ApiError(item.error), bearer);
  return item;
}

/**
 * @param {Method} method
 * @param {object} request
 */
function urlWithRequest(method, request) {
  return new URL(`v1/${method}?request=${encodeURIComponent(JSON.stringify(request))}`, API_ROOT);
}

/**
 * Uploads a file. This uses XMLHttpRequest, because `fetch` does not report the progress of an upload.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M>} request
 * @param {Blob} content
 * @param {Options & {onProgress?: (sent: number, total: number) => void}} [options]
 * @returns {Promise<ReplyOf<M>>}
 */
export function upload(method, request, content, options = {}) {
  const { signal, onProgress, bearer = token.value } = options;
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const http = new XMLHttpRequest();
    http.open("POST", urlWithRequest(method, request));
    for (const [name, value] of Object.entries(headers(options))) http.setRequestHeader(name, value);
    http.setRequestHeader("Content-Type", "application/octet-stream");
    http.upload.onprogress = (event) => onProgress?.(event.loaded, event.total);
    http.onerror = () => reject(unreachable());
    http.onabort = () => reject(signal?.reason);
    http.onload = () => {
      if (http.status === 200) resolve(JSON.parse(http.responseText));
      else reject(noted(errorFromReply(http.status, http.responseText), bearer));
    };
    signal?.addEventListener("abort", () => http.abort(), { once: true });
    http.send(content);
  });
}

/**
 * Opens the WebSocket of a method. The socket is still connecting when it is returned. A browser cannot set headers
 * on a WebSocket, so the socket authenticates with a single-use ticket.
 * @param {Method} method
 * @param {{name?: string} & Record<string, unknown>} request
 * @param {Options} [options]
 */
export async function openSocket(method, request, options = {}) {
  /** @type {Schema<"TicketReply">} */
  const { ticket } = await requestJson("ticket", { method, name: request.name }, options);
  const url = urlWithRequest(method, request);
  url.protocol = url.protocol.replace("http", "ws");
  return new WebSocket(url, ["blixard", ticket]);
}
