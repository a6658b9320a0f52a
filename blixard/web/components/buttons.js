import { classes, html } from "../lib/html.js";
import { can } from "../store/session.js";
import { Icon } from "./icons.js";

/**
 * @typedef {object} ButtonProps
 * @property {"primary" | "danger" | "quiet"} [kind]
 * @property {string} [icon]
 * @property {boolean} [small]
 * @property {boolean} [busy] shows a spinner and disables the button
 * @property {boolean} [disabled]
 * @property {string} [href] makes the button a link
 * @property {Method} [needs] hides the button from users who may not call this method
 * @property {string} [class]
 * @property {Children} [children]
 */

/** @param {ButtonProps & Record<string, unknown>} props other properties become attributes */
export function Button({ kind, icon, small, busy, disabled, href, needs, class: extra, children, ...attributes }) {
  if (needs && !can(needs)) return null;
  const names = classes("button", kind, small && "compact", extra);
  const content = html`${busy ? html`<span class="spinner" />` : icon && html`<${Icon} name=${icon} />`}${children}`;
  if (href && !disabled) return html`<a class=${names} href=${href} ...${attributes}>${content}</a>`;
  return html`<button type="button" class=${names} disabled=${disabled || busy} ...${attributes}>${content}</button>`;
}

/** @param {ButtonProps & {label: string} & Record<string, unknown>} props */
export function IconButton({ label, kind = "quiet", class: extra, ...props }) {
  const names = classes("icon-only", extra);
  return html`<${Button} kind=${kind} class=${names} aria-label=${label} title=${label} ...${props} />`;
}
