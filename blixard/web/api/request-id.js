let clockOffsetMs = 0;

/**
 * Records the node's time. A node rejects request IDs whose timestamp is too old, so a wrong clock in the browser
 * would otherwise prevent all changes.
 * @param {number} nowMs
 */
export function observeServerTime(nowMs) {
  const offset = nowMs - Date.now();
  // A small difference is mostly the delay of the message.
  clockOffsetMs = Math.abs(offset) > 5000 ? offset : 0;
}

/** Returns the current time by the node's clock, in milliseconds since the epoch. */
export function serverNow() {
  return Date.now() + clockOffsetMs;
}

/** Returns a new idempotency key: a version 7 UUID. */
export function newRequestId() {
  const time = serverNow().toString(16).padStart(12, "0");
  // A version 4 UUID has the same layout of variant and random bits after its version digit.
  return `${time.slice(0, 8)}-${time.slice(8)}-7${crypto.randomUUID().slice(15)}`;
}
