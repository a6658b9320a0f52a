// Reads the audit log page by page, from the newest record backwards.
import { useEffect, useState } from "preact/hooks";
import { stream } from "../../api/client.js";

/** @typedef {Schema<"AuditEvent">} AuditEvent */
/** @typedef {RequestOf<"AuditService/ListAuditEvents">} Filter */

const PAGE_SIZE = 50;
const MAX_PAGES_AT_ONCE = 10;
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
 * A daemon's own commands, such as the progress of a migration, are recorded without a service.
 * So are sign-ins, which are the work of a user.
 * @param {AuditEvent} event
 */
export function isInternal(event) {
  return !event.method.includes("/") && !event.resource.startsWith("session");
}

/**
 * The API cannot leave out internal records, so this reads on until a page of wanted records has arrived.
 * @param {{filter: Filter, withInternal: boolean}} search
 * @param {AuditEvent[]} known
 * @param {AbortSignal} signal
 */
async function readVisiblePage({ filter, withInternal }, known, signal) {
  let page = await readPage(filter, known, signal);
  for (let pages = 1; !withInternal && page.hasMore && pages < MAX_PAGES_AT_ONCE; pages += 1) {
    if (page.events.slice(known.length).filter((event) => !isInternal(event)).length >= PAGE_SIZE) break;
    page = await readPage(filter, page.events, signal);
  }
  return page;
}

/**
 * The result has the shape of a `useCall`, and `more` appends the next page.
 * @param {Filter} filter
 * @param {boolean} withInternal whether internal records count towards a page
 */
export function useAuditPages(filter, withInternal) {
  const key = JSON.stringify({ filter, withInternal });
  const [wanted, setWanted] = useState({ key, known: /** @type {AuditEvent[]} */ ([]) });
  const [result, setResult] = useState(
    /** @type {{data?: Awaited<ReturnType<typeof readPage>>, error?: unknown, loading: boolean}} */ ({ loading: true }),
  );
  useEffect(() => {
    const controller = new AbortController();
    setResult((previous) => ({ data: previous.data, loading: true }));
    readVisiblePage(JSON.parse(key), wanted.key === key ? wanted.known : [], controller.signal).then(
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
