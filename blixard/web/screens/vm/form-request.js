// Builds the requests of the form that creates and edits a VM. Pure.
import { canonical } from "../../lib/diff.js";

/**
 * The form's values, by field of VmSpec. In a new VM, an undefined field is left to the cluster's defaults.
 * @typedef {Partial<Schema<"VmSpecInput">>} Draft
 */

/**
 * Returns the ApplyVm request that sets only the changed fields, or null if nothing has changed. The mask keeps every
 * other field as it is, including those that the form does not show and those that somebody else changes meanwhile.
 * @param {string} name
 * @param {Draft} before
 * @param {Draft} draft
 */
export function updateRequest(name, before, draft) {
  const changed = Object.entries(draft).filter(
    ([field, value]) =>
      value !== undefined && canonical(value) !== canonical(before[/** @type {keyof Draft} */ (field)]),
  );
  if (changed.length === 0) return null;
  return { spec: { name, ...Object.fromEntries(changed) }, update_mask: changed.map(([field]) => field) };
}

/**
 * Returns the ApplyVm request for a new VM, or null if the VM has no name or nothing to boot from.
 * @param {Draft} draft
 * @param {{tenant: string, node: string, start: boolean}} options
 */
export function createRequest({ name, ...draft }, { tenant, node, start }) {
  const defaults = { description: "", labels: {}, disks: [], image: "", cdrom: "", drivers: "", user_data: "" };
  const hasRules = Object.values(draft.placement ?? {}).some((groups) => Object.keys(groups).length > 0);
  const given = { ...draft, placement: hasRules ? draft.placement : undefined };
  const canInstall = draft.disk_mib && (draft.cdrom || draft.boot_order?.includes("network"));
  const request = name && (draft.image || canInstall) ? updateRequest(name, defaults, given) : null;
  return request && { ...request, state: start ? "started" : "stopped", tenant, on_node: node, create_only: true };
}

/**
 * Splits a list that is separated by commas or white space.
 * @param {string} text
 */
export function parseList(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** @param {Record<string, string>} [pairs] */
export function formatPairs(pairs = {}) {
  return Object.entries(pairs)
    .map((pair) => pair.join("="))
    .join("\n");
}

/**
 * Parses port forwards in the form [ADDRESS:]HOST_PORT:GUEST_PORT. Returns null if an item has another form.
 * @param {string} text
 * @returns {Schema<"Forward">[] | null}
 */
export function parseForwards(text) {
  const forwards = [];
  for (const item of parseList(text)) {
    const match = /^(?:\[?(.+?)\]?:)?(\d+):(\d+)$/.exec(item);
    if (!match) return null;
    forwards.push({ host_address: match[1] ?? "", host_port: Number(match[2]), guest_port: Number(match[3]) });
  }
  return forwards;
}

/** @param {Schema<"Forward">[] | null} [forwards] */
export function formatForwards(forwards) {
  const items = (forwards ?? []).map(({ host_address = "", host_port, guest_port }) => {
    const address = host_address.includes(":") ? `[${host_address}]` : host_address;
    return [address, host_port, guest_port].filter(Boolean).join(":");
  });
  return items.join(", ");
}

/**
 * Returns the public keys in a text, with single spaces between their parts, or null if a line is not a public key.
 * @param {string} text
 */
export function parseSshKeys(text) {
  const lines = text.split("\n").map((line) => line.trim().replace(/\s+/g, " "));
  const keys = [...new Set(lines.filter((line) => line && !line.startsWith("#")))];
  return keys.every((key) => /^(?:ssh|ecdsa|sk)-\S+ AAAA[\w+/=]+(?: \P{C}*)?$/u.test(key)) ? keys : null;
}
