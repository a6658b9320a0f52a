import { useEffect, useRef } from "preact/hooks";
import { classes, html } from "../lib/html.js";

/**
 * The frame of a screen. It also sets the title of the browser tab.
 * @param {object} props
 * @param {string} props.title
 * @param {Children} [props.subtitle]
 * @param {{label: string, href: string}[]} [props.crumbs] the screens above this screen
 * @param {Children} [props.badge] shown next to the title
 * @param {Children} [props.actions]
 * @param {Children} [props.tabs]
 * @param {boolean} [props.fill] gives the page the window's height, for content with its own scroll bar
 * @param {Children} [props.children]
 */
export function Page({ title, subtitle, crumbs, badge, actions, tabs, fill, children }) {
  useEffect(() => {
    document.title = `${title} · Blixard`;
  }, [title]);
  const links = crumbs?.map((crumb) => html`<a href=${crumb.href}>${crumb.label}</a>`);
  return html`
    <div class=${classes("page", fill && "fill")}>
      <div class="page-header">
        <div class="page-heading">
          ${links && html`<nav class="crumbs" aria-label="Breadcrumb">${links}</nav>`}
          <div class="row"><h1>${title}</h1>${badge}</div>
          ${subtitle && html`<div class="page-subtitle">${subtitle}</div>`}
        </div>
        ${actions && html`<div class="row">${actions}</div>`}
      </div>
      ${tabs}${children}
    </div>
  `;
}

/** @param {{title?: Children, subtitle?: Children, actions?: Children, flush?: boolean, class?: string, children?: Children}} props */
export function Card({ title, subtitle, actions, flush, class: extra, children }) {
  const header = html`
    <div class="card-header">
      <div class="card-heading">
        ${title && html`<h2>${title}</h2>`}
        ${subtitle && html`<div class="muted small">${subtitle}</div>`}
      </div>
      ${actions && html`<div class="row">${actions}</div>`}
    </div>
  `;
  return html`
    <section class=${classes("card", extra)}>
      ${(title || actions) && header}
      <div class=${classes("card-body", flush && "flush")}>${children}</div>
    </section>
  `;
}

/** The placeholder for a value that is absent. */
export function None() {
  return html`<span class="muted">–</span>`;
}

/** @param {{items: ([string, Children] | false | null | undefined | "" | 0)[]}} props falsy items are skipped */
export function Facts({ items }) {
  return html`
    <dl class="facts">
      ${items.map((item) => {
        if (!item) return null;
        const [label, value] = item;
        return html`<dt>${label}</dt><dd>${value || value === 0 ? value : html`<${None} />`}</dd>`;
      })}
    </dl>
  `;
}

/**
 * One key figure. Put several into an element with the class "stats".
 * @param {{label: string, value: Children, detail?: Children, tone?: Tone, href?: string}} props
 */
export function Stat({ label, value, detail, tone, href }) {
  return html`
    <${href ? "a" : "div"} class="card stat" href=${href}>
      <span class="stat-label">${label}</span>
      <span class=${classes("stat-value", tone && tone !== "neutral" && `tone-${tone}`)}>${value}</span>
      ${detail && html`<div class="muted small">${detail}</div>`}
    <//>
  `;
}

/** @typedef {{id: string, label: string, href?: string, count?: number}} Tab */

/** @param {{label: string, current: string, tabs: (Tab | false | null | undefined)[], onSelect?: (id: string) => void}} props */
export function Tabs({ label, current, tabs, onSelect }) {
  const bar = useRef(/** @type {HTMLElement | null} */ (null));
  // On a narrow screen, the current tab can be outside the visible part of the bar.
  useEffect(() => {
    bar.current?.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  }, [current]);
  /** @param {Tab} tab */
  const render = (tab) => {
    const selected = tab.id === current;
    const attributes = tab.href
      ? { href: tab.href, "aria-current": selected ? "page" : undefined }
      : { type: "button", "aria-pressed": selected, onClick: () => onSelect?.(tab.id) };
    return html`
      <${tab.href ? "a" : "button"} key=${tab.id} class="tab" ...${attributes}>
        ${tab.label}${tab.count ? html`<span class="badge tone-neutral">${tab.count}</span>` : null}
      <//>
    `;
  };
  return html`<nav class="tabs" ref=${bar} aria-label=${label}>${tabs.map((tab) => tab && render(tab))}</nav>`;
}
