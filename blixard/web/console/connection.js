// Keeps a WebSocket of the API connected through restarts, migrations and failures of the VM's host.

import { call, openSocket, parseItem } from "../api/client.js";
import { asApiError, unreachable } from "../api/errors.js";
import { sleep } from "../lib/timing.js";

/** @import { ApiError } from "../api/errors.js" */

/**
 * @typedef {{phase: "connecting" | "connected"} | {phase: "waiting", text: string} | {phase: "ended", error: ApiError}} Status
 */

const FIRST_RETRY_MS = 500;
const LONGEST_RETRY_MS = 3000;
const NORMAL_CLOSURE = 1000;
/** A message may have 4 MiB, but `String.fromCharCode` takes far fewer arguments. */
const MESSAGE_BYTES = 16384;
const STATES_WITH_GUEST = ["running", "paused", "migrating", "stopping"];

/**
 * Exchanges bytes with a method whose items carry `data`, until either side ends the call.
 * @param {Method} method
 * @param {{name: string} & Record<string, unknown>} request
 * @param {object} handlers
 * @param {AbortSignal} handlers.signal
 * @param {(send: (data: Uint8Array) => void, close: () => void) => void} [handlers.onOpen]
 * @param {(data: Uint8Array<ArrayBuffer>) => void} [handlers.onData]
 * @returns {Promise<void>}
 * @throws {ApiError}
 */
export async function exchange(method, request, { signal, onOpen, onData }) {
  const socket = await openSocket(method, request, { signal });
  const close = () => socket.close(NORMAL_CLOSURE);
  /** @param {Uint8Array} data */
  const send = (data) => {
    for (let at = 0; at < data.length && socket.readyState === WebSocket.OPEN; at += MESSAGE_BYTES) {
      socket.send(JSON.stringify({ data: btoa(String.fromCharCode(...data.subarray(at, at + MESSAGE_BYTES))) }));
    }
  };
  signal.addEventListener("abort", close);
  try {
    await new Promise((resolve, reject) => {
      socket.onopen = () => onOpen?.(send, close);
      socket.onclose = ({ code }) => (code === NORMAL_CLOSURE ? resolve(undefined) : reject(unreachable()));
      socket.onmessage = (message) => {
        try {
          // An item without data is a keepalive, or announces a migration, after which the node reconnects.
          const { data } = parseItem(message.data);
          if (data) onData?.(Uint8Array.from(atob(data), (char) => char.charCodeAt(0)));
        } catch (error) {
          reject(error);
        }
      };
    });
  } finally {
    signal.removeEventListener("abort", close);
    close();
  }
}

/**
 * Repeats a session until the signal aborts, or until an error occurs that another attempt would not cure.
 * @param {object} options
 * @param {string} options.name The VM.
 * @param {AbortSignal} options.signal
 * @param {boolean} options.needsGuest Waits while the VM is off.
 * @param {(connected: () => void) => Promise<void>} options.session
 * @param {(error: ApiError) => boolean} [options.isCurable] For errors that are not transient.
 * @param {(status: Status) => void} options.onStatus
 */
export async function stayConnected({ name, signal, needsGuest, session, isCurable, onStatus }) {
  let delay = FIRST_RETRY_MS;
  const connected = () => {
    delay = FIRST_RETRY_MS;
    onStatus({ phase: "connected" });
  };
  onStatus({ phase: "connecting" });
  while (!signal.aborted) {
    /** @type {Status} */
    let status = { phase: "connecting" };
    try {
      const state = (await call("VmService/GetVmStatus", { name }, { signal })).vm?.status.state ?? "unknown";
      if (state === "unknown") status = { phase: "waiting", text: `The host of ${name} is unreachable` };
      else if (needsGuest && !STATES_WITH_GUEST.includes(state))
        status = { phase: "waiting", text: `${name} is ${state}` };
      else await session(connected);
    } catch (thrown) {
      const error = asApiError(thrown);
      const guestWentOff = error.code === "failed_precondition" && error.field === "name";
      if (!(error.transient || guestWentOff || isCurable?.(error))) status = { phase: "ended", error };
    }
    if (signal.aborted) return;
    onStatus(status);
    if (status.phase === "ended") return;
    await sleep(delay, signal).catch(() => {});
    delay = Math.min(delay * 1.5, LONGEST_RETRY_MS);
  }
}
