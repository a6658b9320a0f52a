// Messages, and the empty, loading and error states of a screen.

import { capitalize } from "../lib/format.js";
import { html } from "../lib/html.js";
import { messageLines } from "../lib/message-lines.js";
import { snapshot } from "../store/cluster.js";
import { Button } from "./buttons.js";
import { Icon } from "./icons.js";

/** @import { ApiError } from "../api/errors.js" */
/** @import { CallResult } from "../api/hooks.js" */

/** @param {{tone?: Tone, title?: Children, actions?: Children, children?: Children}} props */
export function Notice({ tone = "info", title, actions, children }) {
  return html`
    <div class="notice tone-${tone}" role=${tone === "danger" ? "alert" : undefined}>
      <${Icon} name=${tone} />
      <div class="notice-text">${title && html`<div class="notice-title">${title}</div>`}${children}</div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>
  `;
}

/** @param {{icon?: string, tone?: Tone, title: string, action?: Children, children?: Children}} props */
export function Empty({ icon, tone = "neutral", title, action, children }) {
  return html`
    <div class="empty tone-${tone}">
      ${icon && html`<${Icon} name=${icon} />`}
      <p class="empty-title">${title}</p>
      ${children && html`<div class="empty-text">${children}</div>`}
      ${action && html`<div class="row">${action}</div>`}
    </div>
  `;
}

/** @param {{label?: string}} props */
export function Loading({ label = "Loading…" }) {
  return html`<div class="loading" role="status" aria-busy="true"><span class="spinner" />${label}</div>`;
}

/** @type {Record<string, {title: string, icon: string, tone: Tone}>} */
const ERROR_KINDS = {
  permission_denied: { title: "You do not have access to this", icon: "lock", tone: "neutral" },
  not_found: { title: "Not found", icon: "search", tone: "neutral" },
  unavailable: { title: "The cluster did not answer", icon: "warn", tone: "warn" },
};

/** @param {{error: ApiError, onRetry?: () => void}} props */
export function ErrorState({ error, onRetry }) {
  const kind = ERROR_KINDS[error.code] ?? { title: "This could not be loaded", icon: "danger", tone: "danger" };
  const retry = onRetry && kind.tone !== "neutral" && html`<${Button} icon="restart" onClick=${onRetry}>Try again<//>`;
  return html`<div role="alert"><${Empty} ...${kind} action=${retry}>${errorText(error)}<//></div>`;
}

/**
 * Returns an error's message as a sentence. The API's messages begin in lower case, but a leading name keeps its case.
 * @param {{message: string}} error
 */
export function errorText({ message }) {
  const word = /^[a-z]+(?=[ :,])/.exec(message)?.[0];
  const { vms, nodes, volumes } = snapshot.value;
  return word && ![vms, nodes, volumes].some((rows) => rows.has(word)) ? capitalize(message) : message;
}

/** @param {{text: string}} props a message of the API, or one message per line */
export function MessageLines({ text }) {
  return html`<span>${messageLines(text).map((line) => html`<span class="message-line">${`${line} `}</span>`)}</span>`;
}

/**
 * Shows the loading and error states of a `useCall`, and otherwise calls its child with the reply.
 * @template T
 * @param {{result: CallResult<T>, children: (data: T) => Children}} props
 */
export function Loaded({ result, children }) {
  if (result.data !== undefined) return children(result.data);
  if (result.error) return html`<${ErrorState} error=${result.error} onRetry=${result.reload} />`;
  return result.loading ? html`<${Loading} />` : null;
}
