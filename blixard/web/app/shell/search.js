import { useEffect, useState } from "preact/hooks";
import { Modal } from "../../components/dialog.js";
import { Icon, SearchInput, State } from "../../components/index.js";
import { count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { confirmLeave } from "../../lib/leave-guard.js";
import { vmFilter } from "../../screens/vms/query.js";
import { useNodes, useVms } from "../../store/cluster.js";
import { href, navigate } from "../router.js";
import { allowedSections, sectionHref } from "./navigation.js";

/** @typedef {{icon: string, label: string, href: string, detail?: string, state?: string}} Result */

const MAX_PER_KIND = 8;

/**
 * @param {string} text
 * @param {Iterable<Schema<"VmSummary">>} vms
 * @param {Iterable<Schema<"Node">>} nodes
 * @returns {Result[]}
 */
function search(text, vms, nodes) {
  const needle = text.trim().toLowerCase();
  const pages = allowedSections()
    .filter((section) => section.label.toLowerCase().includes(needle) || section.id.startsWith(needle))
    .map((section) => ({ icon: section.icon, label: section.label, href: sectionHref(section), detail: "Page" }));
  if (!needle) return pages;

  const matching = [...vms].filter(vmFilter(text));
  const rank = (/** @type {string} */ name) => (name === needle ? 0 : name.startsWith(needle) ? 1 : 2);
  const vmResults = matching
    .sort((a, b) => rank(a.name) - rank(b.name))
    .slice(0, MAX_PER_KIND)
    .map((vm) => ({ icon: "vm", label: vm.name, href: href("vms", vm.name), detail: vm.node, state: vm.state }));
  const hosts = [...nodes]
    .filter((node) => node.name.toLowerCase().includes(needle))
    .slice(0, MAX_PER_KIND)
    .map((node) => ({ icon: "host", label: node.name, href: href("hosts", node.name), detail: "Host" }));
  const all = {
    icon: "filter",
    label: `List all ${count(matching.length, "matching VM")}`,
    href: href("vms", { q: text }),
  };
  return [...hosts, ...vmResults, ...(matching.length > 1 ? [all] : []), ...pages];
}

/** @param {{onClose: () => void}} props */
export function SearchDialog({ onClose }) {
  const [text, setText] = useState("");
  const [index, setIndex] = useState(0);
  const results = search(text, useVms().values(), useNodes().values());
  const active = Math.min(index, results.length - 1);
  useEffect(() => {
    document.getElementById(`search-result-${active}`)?.scrollIntoView({ block: "nearest" });
  }, [active]);

  /** @param {Result | undefined} result */
  const open = (result) => {
    if (!result) return;
    onClose();
    if (confirmLeave()) navigate(result.href);
  };
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    if (event.key === "Enter") open(results[active]);
    else if (event.key === "Escape") onClose();
    else if (event.key === "ArrowDown") setIndex((active + 1) % results.length || 0);
    else if (event.key === "ArrowUp") setIndex((active + results.length - 1) % results.length || 0);
    else return;
    event.preventDefault();
  };
  /** @type {(result: Result, position: number) => Children} */
  const option = (result, position) => html`
    <div
      id="search-result-${position}"
      class="search-result"
      role="option"
      aria-selected=${position === active}
      onPointerMove=${() => setIndex(position)}
      onClick=${() => open(result)}
    >
      <${Icon} name=${result.icon} />
      <span class="grow truncate">${result.label}</span>
      ${result.state && html`<span class="small"><${State} value=${result.state} /></span>`}
      <span class="muted small">${result.detail}</span>
    </div>
  `;
  return html`
    <${Modal} class="dialog search-dialog" aria-label="Search" closeOnBackdrop onClose=${onClose}>
      <${SearchInput}
        label="Search by name, address or label"
        value=${text}
        role="combobox"
        aria-expanded=${results.length > 0}
        aria-controls="search-results"
        aria-activedescendant=${results.length ? `search-result-${active}` : undefined}
        onKeyDown=${onKeyDown}
        onChange=${(/** @type {string} */ value) => {
          setText(value);
          setIndex(0);
        }}
      />
      <div id="search-results" class="search-results" role="listbox" aria-label="Results" hidden=${!results.length}>
        ${results.map(option)}
      </div>
      ${!results.length && html`<p class="empty muted" role="status">Nothing matches this search.</p>`}
      <p class="search-help muted small wide-only"><kbd>↑</kbd> <kbd>↓</kbd> to select, <kbd>Enter</kbd> to open, <kbd>Esc</kbd> to close</p>
    <//>
  `;
}
