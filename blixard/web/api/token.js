import { Observable } from "../lib/observable.js";

const STORAGE_KEY = "blixard.token";

/** The token of the user's session, or "". It is kept in the tab's own storage, which the browser clears when the tab closes. */
export const token = new Observable(sessionStorage.getItem(STORAGE_KEY) ?? "");

token.subscribe(() => {
  if (token.value) sessionStorage.setItem(STORAGE_KEY, token.value);
  else sessionStorage.removeItem(STORAGE_KEY);
});

/** The last token that a node has rejected as expired, revoked or unknown. */
export const rejectedToken = new Observable("");
