/**
 * Resolves after the delay, or rejects when the signal aborts.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      clearTimeout(timer);
      reject(signal?.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener("abort", abort);
      resolve();
    }, ms);
    signal?.addEventListener("abort", abort, { once: true });
  });
}

/**
 * Calls `action` periodically while the tab is visible, and when it becomes visible, so a hidden tab costs nothing.
 * @param {number} ms
 * @param {() => void} action
 * @returns {() => void} a function that stops the calls
 */
export function repeatWhileVisible(ms, action) {
  const tick = () => document.hidden || action();
  const timer = setInterval(tick, ms);
  document.addEventListener("visibilitychange", tick);
  return () => {
    clearInterval(timer);
    document.removeEventListener("visibilitychange", tick);
  };
}
