// Reads the audit log page by page, from the newest record backwards.
import { useEffect, useState } from "preact/hooks";
import { stream } from "../../api/client.js";

/** @typedef {Schema<"AuditEvent">} AuditEvent */
/** @typedef {RequestOf<"AuditService/ListAuditEvents">} Filter */

const PAGE_SIZE = 50;
/** The method of a placeholder for the denied calls of a host that did not answer. */
const UNREAD = "unread";

/**
 * @param {Filter} filter
 * @param {AuditEvent[]} known the records of the earlier pages
 * @param {AbortSignal} signal
 */
async function readPage(filter, known, signal) {
  // Several records can share a millisecond. The page therefore includes the last millisecond again, and is longer by
  // the records that it repeats.
  const lastMs = known.at(-1)?.at_ms;
  const repeated = new Set(known.filter((event) => event.at_ms === lastMs).map((event) => event.hash));
  const limit = PAGE_SIZE + repeated.size;
  const request = { ...filter, newest_first: true, limit, until_ms: lastMs === undefined ? 0 : lastMs + 1 };
  const received = [];
  for await (const { event } of stream("AuditService/ListAuditEvents", request, { signal })) {
    if (event) received.push(event);
  }
  const records = received.filter((event) => event.method !== UNREAD);
  return {
    events: [...known, ...records.filter((event) => !repeated.has(event.hash))],
    hasMore: records.length === limit,
    unreadHosts: received.filter((event) => event.method === UNREAD).map((event) => event.node),
  };
}

/**
 * The result has the shape of a `useCall`, and `more` appends the next page.
 * @param {Filter} filter
 */
export function useAuditPages(filter) {
  const key = JSON.stringify(filter);
  const [wanted, setWanted] = useState({ key, known: /** @type {AuditEvent[]} */ ([]) });
  const [result, setResult] = useState(
    /** @type {{data?: Awaited<ReturnType<typeof readPage>>, error?: unknown, loading: boolean}} */ ({ loading: true }),
  );
  useEffect(() => {
    const controller = new AbortController();
    setResult((previous) => ({ data: previous.data, loading: true }));
    readPage(JSON.parse(key), wanted.key === key ? wanted.known : [], controller.signal).then(
      (data) => controller.signal.aborted || setResult({ data, loading: false }),
      (error) => controller.signal.aborted || setResult({ error, loading: false }),
    );
    return () => controller.abort();
  }, [key, wanted]);
  return {
    ...result,
    reload: () => setWanted({ key, known: [] }),
    more: () => setWanted({ key, known: result.data?.events ?? [] }),
  };
}
