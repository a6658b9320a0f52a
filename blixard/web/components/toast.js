import { html } from "../lib/html.js";
import { Observable, useObservable } from "../lib/observable.js";
import { IconButton } from "./buttons.js";
import { MessageLines } from "./feedback.js";
import { Icon } from "./icons.js";

/** @typedef {{tone?: Tone, title: string, message?: string, expires?: boolean, link?: {label: string, href: string}}} Toast */

const VISIBLE_MS = 6000;
const MAX_TOASTS = 4;
const toasts = new Observable(/** @type {Toast[]} */ ([]));

/** @param {Toast} entry */
function dismiss(entry) {
  toasts.set(toasts.value.filter((shown) => shown !== entry));
}

/** @param {Toast} entry */
function expires(entry) {
  return entry.expires || (entry.tone !== "danger" && entry.tone !== "warn");
}

/**
 * Shows a short message. Without `expires`, warnings and errors stay until the user dismisses them.
 * @param {Toast} entry
 */
export function toast(entry) {
  // A toast that would expire anyway makes room before an unread warning does.
  const oldest = toasts.value.find(expires) ?? toasts.value[0];
  if (oldest && toasts.value.length >= MAX_TOASTS) dismiss(oldest);
  toasts.set([...toasts.value, entry]);
  if (expires(entry)) setTimeout(() => dismiss(entry), VISIBLE_MS);
}

export function clearToasts() {
  toasts.set([]);
}

/** Draws the toasts. */
export function ToastHost() {
  /** @param {Toast} entry */
  const render = (entry) => html`
    <div key=${entry} class="toast tone-${entry.tone ?? "ok"}">
      <${Icon} name=${entry.tone ?? "ok"} />
      <div class="grow">
        <strong>${entry.title}</strong>
        ${entry.message && html`<div class="muted"><${MessageLines} text=${entry.message} /></div>`}
        ${entry.link && html`<div><a href=${entry.link.href} onClick=${() => dismiss(entry)}>${entry.link.label}</a></div>`}
      </div>
      <${IconButton} small icon="close" label="Dismiss" onClick=${() => dismiss(entry)} />
    </div>
  `;
  return html`<section class="toasts" aria-label="Notifications" aria-live="polite">${useObservable(toasts).map(render)}</section>`;
}
