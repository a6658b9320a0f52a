// Starts and ends the session, and shares it between the tabs of one browser.

import { call, requestJson } from "../api/client.js";
import { asApiError } from "../api/errors.js";
import { reloadAll } from "../api/hooks.js";
import { observeServerTime, serverNow } from "../api/request-id.js";
import { rejectedToken, token } from "../api/token.js";
import { closeDialogs } from "../components/dialog.js";
import { errorText } from "../components/feedback.js";
import { clearToasts, toast } from "../components/toast.js";
import { confirmLeave, hasUnsavedWork } from "../lib/leave-guard.js";
import { sleep } from "../lib/timing.js";
import { session, userKey } from "../store/session.js";
import { watchCluster } from "../store/watch.js";
import { href, navigate, readAddress, SIGN_IN_PATH, setQuery } from "./router.js";

/** @import { Session } from "../store/session.js" */

const OIDC_STORAGE_KEY = "blixard.oidc";
/** How long a new tab shows nothing while it waits for a token from another tab. A later answer still counts. */
const OTHER_TABS_WAIT_MS = 200;
const RESUME_RETRY_MS = 2000;
const SIGNED_OUT = /** @type {const} */ ({ tone: "ok", title: "You are signed out" });

const tabs = new BroadcastChannel("blixard.session");
let lifetime = new AbortController();

/** Returns the user whose screen must outlast the session, because the screen has unsaved input. */
const ownerOfUnsavedWork = () => (hasUnsavedWork() ? session.value.identity : undefined);

/** @param {Session["notice"]} [notice] */
function end(notice) {
  const identity = notice === SIGNED_OUT ? undefined : ownerOfUnsavedWork();
  lifetime.abort();
  token.set("");
  if (!identity) closeDialogs();
  clearToasts();
  session.set({ status: "signed-out", identity, notice });
}

/** @param {string} bearer */
async function whoAmI(bearer) {
  const identity = await call("TokenService/WhoAmI", {}, { bearer });
  observeServerTime(identity.now_ms);
  return identity;
}

/**
 * Uses a token that was valid when it was received. If the node is not ready, the token is kept and tried again.
 * @param {string} bearer
 */
async function resume(bearer) {
  lifetime.abort();
  lifetime = new AbortController();
  const { signal } = lifetime;
  const previous = ownerOfUnsavedWork();
  session.set({ status: "starting", identity: previous });
  token.set(bearer);
  watchCluster(signal);
  while (!signal.aborted) {
    try {
      const identity = await whoAmI(bearer);
      if (signal.aborted) return;
      if (previous && userKey(previous) === userKey(identity)) reloadAll();
      else closeDialogs();
      session.set({ status: "signed-in", identity });
      return;
    } catch (thrown) {
      const error = asApiError(thrown);
      if (signal.aborted) return;
      if (!error.transient) return end({ tone: "danger", title: "Sign-in failed", message: errorText(error) });
      session.set({
        status: "starting",
        identity: previous,
        notice: { tone: "warn", title: "Waiting for the node", message: errorText(error) },
      });
      await sleep(RESUME_RETRY_MS, signal).catch(() => {});
    }
  }
}

/** @param {string} bearer */
function begin(bearer) {
  tabs.postMessage({ type: "token", token: bearer });
  return resume(bearer);
}

/** Asks again what the user may do, after policies have changed. */
export async function refreshIdentity() {
  const { signal } = lifetime;
  const identity = await whoAmI(token.value).catch(() => undefined);
  if (identity && !signal.aborted) session.set({ status: "signed-in", identity });
}

/**
 * Exchanges a pasted API token for a session, which signing out ends. Throws if the node rejects the token.
 * @param {string} bearer
 */
export async function signInWithToken(bearer) {
  await begin((await requestJson("session/token", {}, { bearer })).token);
}

const redirectUri = () => location.origin + location.pathname;

/** Leaves the page for the identity provider, which sends the browser back with a code. */
export async function signInWithOidc() {
  const { url, secret } = await requestJson("session/oidc/start", { redirect_uri: redirectUri() });
  sessionStorage.setItem(OIDC_STORAGE_KEY, JSON.stringify({ secret, returnTo: location.hash }));
  location.assign(url);
}

export async function signOut() {
  if (!confirmLeave()) return;
  const bearer = token.value;
  tabs.postMessage({ type: "signed-out", token: bearer });
  end(SIGNED_OUT);
  try {
    await requestJson("session/end", {}, { bearer });
  } catch (thrown) {
    const error = asApiError(thrown);
    if (error.code === "unauthenticated" || token.value) return;
    const message = `Its token stays valid until it expires, because it could not be revoked. ${errorText(error)}`;
    end({ tone: "warn", title: "The session ended only in this browser", message });
  }
}

/**
 * Removes a one-time code from the address, so that it stays out of the history, and returns the request that redeems it.
 * @returns {{path: string, body: object} | undefined}
 */
function takeCodeFromAddress() {
  const query = location.search;
  if (new URLSearchParams(query).has("state")) {
    const { secret = "", returnTo = "" } = JSON.parse(sessionStorage.getItem(OIDC_STORAGE_KEY) ?? "{}");
    sessionStorage.removeItem(OIDC_STORAGE_KEY);
    navigate(location.pathname + returnTo, { replace: true });
    return { path: "session/oidc/finish", body: { secret, redirect_uri: redirectUri(), query } };
  }
  const link = readAddress();
  if (link.path !== SIGN_IN_PATH) return undefined;
  const { code } = link.query;
  // With unsaved input, the address returns to the screen that is shown.
  if (hasUnsavedWork()) setQuery({});
  else navigate(href(), { replace: true });
  return code ? { path: "session/link", body: { code } } : undefined;
}

/** @param {{path: string, body: object}} request */
async function redeem({ path, body }) {
  const previous = token.value;
  try {
    await begin((await requestJson(path, body, { bearer: "" })).token);
  } catch (error) {
    const notice = /** @type {const} */ ({
      tone: "danger",
      title: "Sign-in failed",
      message: errorText(asApiError(error)),
    });
    // A used link, for example from the browser's history, does not end the tab's session.
    if (!previous) return end(notice);
    if (session.value.status !== "signed-in") await resume(previous);
    toast(notice);
  }
}

/** @param {MessageEvent<{type: "request" | "token" | "signed-out", token?: string}>} event */
function onMessageFromOtherTab({ data }) {
  if (data.type === "request" && token.value) tabs.postMessage({ type: "token", token: token.value });
  else if (data.type === "token" && data.token && !token.value) resume(data.token);
  else if (data.type === "signed-out" && data.token === token.value) end(SIGNED_OUT);
}

function onTokenRejected() {
  if (rejectedToken.value !== token.value) return;
  const expiry = session.value.identity?.expires_at_ms;
  const expired = expiry && expiry <= serverNow() + 5000;
  const message = expired ? "The session has expired." : "The session's token was revoked or has expired.";
  end({ tone: "warn", title: "Sign in again", message });
}

/** Signs in with a code in the address, the tab's own token, or the token of another tab, in that order. */
export async function startSession() {
  tabs.onmessage = onMessageFromOtherTab;
  rejectedToken.subscribe(onTokenRejected);
  // A link that is pasted into an open tab changes only the fragment, so the page does not load again.
  addEventListener("hashchange", () => {
    const pasted = takeCodeFromAddress();
    if (pasted) redeem(pasted);
  });

  const code = takeCodeFromAddress();
  if (code) return redeem(code);
  if (token.value) return resume(token.value);
  tabs.postMessage({ type: "request" });
  await sleep(OTHER_TABS_WAIT_MS);
  // A session that began and ended during the wait keeps its notice.
  if (!token.value && session.value.status === "starting") end();
}
