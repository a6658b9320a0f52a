import { useEffect } from "preact/hooks";
import { Button, Icon, IconButton, openDialog } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { OperationsPanel } from "../../screens/operations/panel.js";
import { can } from "../../store/session.js";
import { ConnectionBanner } from "./connection-banner.js";
import { Drawer, Sidebar } from "./navigation.js";
import { SearchDialog } from "./search.js";
import { ThemeMenu, UserMenu } from "./user-menu.js";

/** @param {KeyboardEvent} event */
function openSearchOnShortcut(event) {
  const modified = event.ctrlKey || event.metaKey;
  if (event.key !== (modified ? "k" : "/") || event.defaultPrevented || document.querySelector("dialog[open]")) return;
  // Keys belong to the field that has the focus. Consoles receive theirs in a textarea or a canvas.
  const owners = modified ? "textarea, canvas" : "textarea, canvas, select, input:not([type=checkbox])";
  if (event.target instanceof Element && event.target.closest(owners)) return;
  event.preventDefault();
  openDialog(SearchDialog);
}

/** @param {{section: string | undefined, children: Children}} props */
export function Shell({ section, children }) {
  useEffect(() => {
    addEventListener("keydown", openSearchOnShortcut);
    return () => removeEventListener("keydown", openSearchOnShortcut);
  }, []);
  return html`
    <div class="shell">
      <${Button} class="skip-link" onClick=${() => document.getElementById("main")?.focus()}>Skip to content<//>
      <${Sidebar} section=${section} />
      <div class="shell-body">
        <header>
          <div class="topbar">
            <${IconButton} class="drawer-button" icon="menu" label="Navigation" onClick=${() => openDialog(Drawer, { section })} />
            <button type="button" class="search-trigger" aria-keyshortcuts="/ Control+K" onClick=${() => openDialog(SearchDialog)}>
              <${Icon} name="search" />
              <span class="grow truncate">Search<span class="wide-only"> VMs, hosts and pages</span></span>
              <kbd class="wide-only" aria-hidden="true">/</kbd>
            </button>
            <${ThemeMenu} />
            <${UserMenu} />
          </div>
          <${ConnectionBanner} />
        </header>
        ${children}
        ${can("OperationService/ListOperations") && html`<${OperationsPanel} />`}
      </div>
    </div>
  `;
}
