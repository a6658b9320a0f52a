import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { Observable, useObservable } from "../lib/observable.js";
import { repeatWhileVisible } from "../lib/timing.js";
import { call, callToEnd, stream } from "./client.js";
import { asApiError } from "./errors.js";
import { token } from "./token.js";

/** @import { ApiError } from "./errors.js" */

/**
 * @template T
 * @typedef {{data: T | undefined, error: ApiError | undefined, loading: boolean, reload: () => void}} CallResult
 */

const generation = new Observable(0);

/** Reloads every `useCall` on the screen. It is called after a change, and after a lost connection has returned. */
export function reloadAll() {
  generation.set(generation.value + 1);
}

/**
 * @typedef {object} ReloadOptions
 * @property {number} [every] reloads after this many milliseconds, while the tab is visible
 * @property {unknown} [refresh] reloads when this value changes
 * @property {boolean} [keep] keeps the reply to the previous request until the new reply arrives
 */

/**
 * Calls a read-only method, and calls it again when the request changes. During a reload, the previous reply stays.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M> | null} request null makes no call
 * @param {ReloadOptions} [options]
 */
export function useCall(method, request, options) {
  const fetchReply = request ? (/** @type {AbortSignal} */ signal) => call(method, request, { signal }) : null;
  return useLoaded(JSON.stringify([method, request]), fetchReply, options);
}

/**
 * Like `useCall`, for a finite stream. The reply is the list of all its items.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M> | null} request
 * @param {ReloadOptions} [options]
 */
export function useItems(method, request, options) {
  /** @param {AbortSignal} signal */
  const fetchItems = async (signal) => {
    /** @type {ReplyOf<M>[]} */
    const items = [];
    await callToEnd(method, request ?? {}, { signal, onItem: (item) => items.push(item) });
    return items;
  };
  return useLoaded(JSON.stringify([method, request]), request ? fetchItems : null, options);
}

/**
 * @template T
 * @param {string} key identifies what `fetchData` loads
 * @param {((signal: AbortSignal) => Promise<T>) | null} fetchData
 * @param {ReloadOptions} [options]
 * @returns {CallResult<T>}
 */
function useLoaded(key, fetchData, { every, refresh, keep } = {}) {
  const [result, setResult] = useState(/** @type {{key?: string, data?: T, error?: ApiError}} */ ({}));
  const load = useRef(() => {});

  useEffect(() => {
    if (!fetchData) return;
    const controller = new AbortController();
    const { signal } = controller;
    // Reloads wait for the call in progress. Aborting it would close the connection, and could starve the screen.
    let running = false;
    let wanted = false;
    load.current = async () => {
      wanted = true;
      if (running) return;
      running = true;
      // A screen with unsaved input outlasts its session. It keeps its data, and reloads after the next sign-in.
      while (wanted && !signal.aborted && token.value) {
        wanted = false;
        try {
          const data = await fetchData(signal);
          if (!signal.aborted) setResult({ key, data });
        } catch (thrown) {
          const error = asApiError(thrown);
          const kept = (/** @type {typeof result} */ old) =>
            old.key === key && (error.transient || error.code === "unauthenticated") ? old.data : undefined;
          if (!signal.aborted) setResult((old) => ({ key, data: kept(old), error }));
        }
      }
      running = false;
    };
    return () => controller.abort();
  }, [key]);

  const reload = useCallback(() => void load.current(), []);
  useEffect(reload, [key, refresh, useObservable(generation)]);
  useEffect(() => (every ? repeatWhileVisible(every, reload) : undefined), [every]);

  const current = result.key === key;
  return {
    data: current || keep ? result.data : undefined,
    error: current ? result.error : undefined,
    loading: Boolean(fetchData) && !current,
    reload,
  };
}

/**
 * Follows a stream and returns its newest item. The stream is closed while the tab is hidden, because all tabs share
 * six connections, and it is opened again from its start when the tab returns.
 * @template {Method} M
 * @param {M} method
 * @param {RequestOf<M> | null} request null opens no stream
 * @returns {{item: ReplyOf<M> | undefined, error: ApiError | undefined, done: boolean}}
 */
export function useStream(method, request) {
  const key = request && `${method} ${JSON.stringify(request)}`;
  const [result, setResult] = useState(
    /** @type {{key?: string, item?: ReplyOf<M>, error?: ApiError, done?: boolean}} */ ({}),
  );
  const hidden = useObservable(tabHidden);
  const reloads = useObservable(generation);

  useEffect(() => {
    if (!key || !request || hidden) return;
    const controller = new AbortController();
    /** @param {{error?: ApiError}} outcome */
    const finish = (outcome) => {
      if (controller.signal.aborted) return;
      setResult((old) => ({ key, item: old.key === key ? old.item : undefined, done: true, ...outcome }));
    };
    (async () => {
      for await (const item of stream(method, request, { signal: controller.signal })) setResult({ key, item });
    })().then(
      () => finish({}),
      (error) => finish({ error: asApiError(error) }),
    );
    return () => controller.abort();
  }, [key, hidden, reloads]);

  const { item, error, done = false } = result.key === key ? result : {};
  return { item, error, done };
}

const tabHidden = new Observable(document.hidden);
document.addEventListener("visibilitychange", () => tabHidden.set(document.hidden));
