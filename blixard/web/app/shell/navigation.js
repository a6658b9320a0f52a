import { Modal } from "../../components/dialog.js";
import { Icon } from "../../components/index.js";
import { number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes, useVmCount } from "../../store/cluster.js";
import { can, useIdentity } from "../../store/session.js";
import { href } from "../router.js";
import { SECTIONS } from "../routes.js";

/** @import { Section } from "../routes.js" */

const GROUPS = ["", "Compute", "Storage", "Cluster"];

export function allowedSections() {
  return SECTIONS.filter(({ needs }) => !needs || [needs].flat().some(can));
}

/** @param {Section} section */
export function sectionHref({ id }) {
  return id === "overview" ? href() : href(id);
}

/** @param {{section: string | undefined}} props */
export function Sidebar({ section }) {
  const { node, version } = useIdentity();
  /** @type {Record<string, number>} */
  const counts = { vms: useVmCount(), hosts: useNodes().size };
  /** @param {Section} entry */
  const link = (entry) => {
    const total = counts[entry.id];
    return html`
      <a class="nav-link" href=${sectionHref(entry)} aria-current=${entry.id === section ? "page" : undefined}>
        <${Icon} name=${entry.icon} />${entry.label}
        ${total ? html`<span class="nav-count" aria-hidden="true">${number(total)}</span>` : null}
      </a>
    `;
  };
  /** @param {string} name */
  const group = (name) => {
    const entries = allowedSections().filter((entry) => entry.group === name);
    if (!entries.length) return null;
    return html`<div class="nav-group">${name && html`<div class="nav-heading">${name}</div>`}${entries.map(link)}</div>`;
  };
  return html`
    <nav class="sidebar" aria-label="Main">
      <a class="brand" href=${href()}><img src="logo.svg" alt="" width="24" height="24" />Blixard</a>
      ${GROUPS.map(group)}
      <div class="sidebar-footer"><div class="truncate">Served by ${node}</div>Version ${version}</div>
    </nav>
  `;
}

/**
 * The navigation on narrow screens.
 * @param {{section: string | undefined, onClose: () => void}} props
 */
export function Drawer({ section, onClose }) {
  return html`<${Modal} class="drawer" aria-label="Navigation" closeOnBackdrop onClose=${onClose}><${Sidebar} section=${section} /><//>`;
}
