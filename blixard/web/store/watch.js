// Keeps one Watch stream open for the tab, and reconnects when the stream ends.
import { openSocket, parseItem } from "../api/client.js";
import { asApiError, unreachable } from "../api/errors.js";
import { reloadAll } from "../api/hooks.js";
import { observeServerTime } from "../api/request-id.js";
import { Observable } from "../lib/observable.js";
import { sleep } from "../lib/timing.js";
import { snapshot } from "./cluster.js";
import { applyMessage, EMPTY } from "./updates.js";

/** @import { ApiError } from "../api/errors.js" */

/** The node sends a message at least every 5 s. A host that lost power closes no connection. */
const SILENCE_LIMIT_MS = 15_000;
const MAX_RETRY_DELAY_MS = 5000;

/** Why the page is not receiving updates, and since when. It is null while the stream works. */
export const outage = new Observable(/** @type {{error: ApiError, sinceMs: number} | null} */ (null));

/**
 * Reads one connection until it fails.
 * @param {string} cursor
 * @param {AbortSignal} signal
 * @param {(message: Schema<"WatchReply">) => void} onMessage
 * @returns {Promise<never>}
 */
async function readConnection(cursor, signal, onMessage) {
  const ticketLimit = AbortSignal.timeout(SILENCE_LIMIT_MS);
  const opening = openSocket("WatchService/Watch", { cursor }, { signal: AbortSignal.any([signal, ticketLimit]) });
  const socket = await opening.catch((error) => Promise.reject(ticketLimit.aborted ? unreachable() : error));
  return new Promise((_, reject) => {
    /** @param {unknown} error */
    const end = (error) => {
      clearTimeout(silence);
      signal.removeEventListener("abort", disconnect);
      socket.onmessage = socket.onclose = null;
      // Closing a socket that is still connecting is reported as an error in the browser's console.
      if (socket.readyState === WebSocket.CONNECTING) socket.onopen = () => socket.close();
      else socket.close();
      reject(error);
    };
    const disconnect = () => end(unreachable());
    let silence = setTimeout(disconnect, SILENCE_LIMIT_MS);
    signal.addEventListener("abort", disconnect);
    socket.onclose = disconnect;
    socket.onmessage = ({ data }) => {
      clearTimeout(silence);
      silence = setTimeout(disconnect, SILENCE_LIMIT_MS);
      try {
        onMessage(parseItem(data));
      } catch (error) {
        end(error);
      }
    };
  });
}

/**
 * Feeds the store until the signal aborts.
 * @param {AbortSignal} signal
 */
export async function watchCluster(signal) {
  let state = EMPTY;
  let cursor = "";
  let failures = 0;
  let interrupted = false;
  let lastMessageMs = Date.now();
  snapshot.set(EMPTY);
  outage.set(null);

  /** @param {Schema<"WatchReply">} message */
  const onMessage = (message) => {
    state = applyMessage(state, message);
    cursor = message.cursor;
    failures = 0;
    lastMessageMs = Date.now();
    observeServerTime(message.now_ms);
    outage.set(null);
    // The first listing is shown batch by batch. A later listing replaces the old rows only when it is complete.
    if (state.synced || !snapshot.value.synced) snapshot.set(state);
    if (interrupted) reloadAll();
    interrupted = false;
  };

  while (!signal.aborted) {
    const error = asApiError(await readConnection(cursor, signal, onMessage).catch((thrown) => thrown));
    if (signal.aborted || error.code === "unauthenticated") return;
    interrupted = true;
    failures += 1;
    // One failure is normal, for example when a proxy closes the connection, and is not worth a warning.
    if (failures > 1) outage.set({ error, sinceMs: lastMessageMs });
    const delay = Math.min(MAX_RETRY_DELAY_MS, 125 * 2 ** failures) * (0.75 + Math.random() / 2);
    await sleep(delay, signal).catch(() => {});
  }
}
