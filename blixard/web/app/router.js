// Addresses are in the URL's fragment, so the node serves one page for all of them.
import { confirmLeave } from "../lib/leave-guard.js";
import { Observable, useObservable } from "../lib/observable.js";

/** @typedef {{path: string, query: Record<string, string>}} Address */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/** @returns {Address} */
export function readAddress() {
  const [path = "", ...search] = location.hash.slice(1).split("?");
  return { path: path || "/", query: Object.fromEntries(new URLSearchParams(search.join("?"))) };
}

export const address = new Observable(readAddress());

/** The path of a sign-in link. It has no screen: sign-in.js replaces the address at once. */
export const SIGN_IN_PATH = "/sign-in";

// A page cannot prevent Back or Forward. Each history entry stores its position, so that the step can be undone.
let position = history.state?.position ?? 0;
history.replaceState({ position }, "");

addEventListener("hashchange", () => {
  const next = readAddress();
  const nextPosition = history.state?.position ?? position + 1;
  history.replaceState({ position: nextPosition }, "");
  const isSignIn = next.path === SIGN_IN_PATH;
  if (!isSignIn && next.path !== address.value.path && !confirmLeave()) {
    history.go(position - nextPosition);
    return;
  }
  position = nextPosition;
  if (!isSignIn) address.set(next);
});

export function useAddress() {
  return useObservable(address);
}

/** @param {Query} query empty values are left out */
function queryString(query) {
  const present = Object.entries(query).filter(([, value]) => value || value === 0);
  const text = String(new URLSearchParams(present.map(([name, value]) => [name, String(value)])));
  return text && `?${text.replaceAll("%3A", ":")}`;
}

/**
 * Builds an address from path segments and an optional query: `href("vms", {q: "node:n1"})`.
 * @param {...(string | Query)} parts
 */
export function href(...parts) {
  const segments = parts.filter((part) => typeof part === "string").filter(Boolean);
  const query = parts.find((part) => typeof part === "object") ?? {};
  return `#/${segments.map(encodeURIComponent).join("/")}${queryString(query)}`;
}

/**
 * @param {string} target a result of `href`
 * @param {{replace?: boolean}} [options] `replace` adds no entry to the browser's history
 */
export function navigate(target, { replace = false } = {}) {
  if (replace) history.replaceState({ position }, "", target);
  else history.pushState({ position: ++position }, "", target);
  address.set(readAddress());
}

/**
 * Changes parameters of the current address without adding an entry to the browser's history.
 * @param {Query} changes
 */
export function setQuery(changes) {
  const { path, query } = address.value;
  navigate(`#${path}${queryString({ ...query, ...changes })}`, { replace: true });
}

/**
 * Matches a path against a pattern such as "/vms/:name/:tab?".
 * @param {string} pattern
 * @param {string} path
 * @returns {Record<string, string> | null} the decoded parameters, or null if the path does not match
 */
export function matchPath(pattern, path) {
  const expected = pattern.split("/").filter(Boolean);
  const actual = path.split("/").filter(Boolean);
  if (actual.length > expected.length) return null;
  /** @type {Record<string, string>} */
  const params = {};
  for (const [index, part] of expected.entries()) {
    const segment = actual[index];
    if (segment === undefined) {
      if (!part.endsWith("?")) return null;
    } else if (part.startsWith(":")) {
      try {
        params[part.replace(/^:|\?$/g, "")] = decodeURIComponent(segment);
      } catch {
        return null;
      }
    } else if (part !== segment) {
      return null;
    }
  }
  return params;
}
