// The page of one VM: its state, its actions, and a tab for each subject.

import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import {
  Button,
  Card,
  Empty,
  Loaded,
  Loading,
  Menu,
  Notice,
  Page,
  State,
  Tabs,
  UserText,
} from "../../components/index.js";
import { html } from "../../lib/html.js";
import { loadStyles } from "../../lib/styles.js";
import { useNodes, useSynced, useVm } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { actionsOf, vmActions } from "./actions.js";
import { Backups } from "./backups.js";
import { ConsoleFrame } from "./console-frame.js";
import { diagnose } from "./diagnosis.js";
import { History } from "./history.js";
import { Overview } from "./overview.js";
import { RecoveryPoints } from "./recovery-points.js";
import { Replication } from "./replication.js";
import { Snapshots } from "./snapshots.js";

await loadStyles(new URL("./vm.css", import.meta.url));

/** @import { MenuAction } from "../../components/menu.js" */

/**
 * @typedef {object} TabProps
 * @property {Schema<"Vm">} vm
 * @property {Schema<"VmSummary">} row The VM's live row. It is a new object whenever the VM changes.
 * @property {(method: Method) => boolean} allows Whether the user may call a method on this VM.
 */

/** How many of the newest audit events are searched for the request that stopped or paused the VM. */
const EVENTS_SEARCHED = 50;
const CRUMBS = [{ label: "Virtual machines", href: href("vms") }];

/** @type {{id: string, label: string, view: (props: TabProps) => unknown, needs?: Method}[]} */
const TABS = [
  { id: "", label: "Overview", view: Overview },
  {
    id: "console",
    label: "Console",
    view: (props) => html`<${ConsoleFrame} ...${props} view="serial" />`,
    needs: "VmService/ReadVmConsole",
  },
  {
    id: "screen",
    label: "Screen",
    view: (props) => html`<${ConsoleFrame} ...${props} view="screen" />`,
    needs: "VmService/OpenVmDisplay",
  },
  { id: "snapshots", label: "Snapshots", view: Snapshots },
  { id: "replication", label: "Replication", view: Replication },
  { id: "backups", label: "Backups", view: Backups },
  { id: "recovery", label: "Recovery points", view: RecoveryPoints, needs: "VmService/ListRecoveryPoints" },
  { id: "history", label: "History", view: History },
];

/** @param {{action: MenuAction, kind?: "primary", small?: boolean, class?: string}} props */
function ActionButton({ action: { label, icon, href: target, onSelect, disabled }, ...props }) {
  return html`<${Button} icon=${icon} href=${target} onClick=${onSelect} disabled=${Boolean(disabled)} ...${props}>${label}<//>`;
}

/**
 * @param {MenuAction | false} action
 * @param {TabProps["allows"]} allows
 * @returns {action is MenuAction}
 */
function offered(action, allows) {
  return action !== false && (!action.needs || allows(action.needs));
}

/** @param {Omit<TabProps, "vm">} props */
function Actions({ row, allows }) {
  const { start, resume, stop, restart, migrate, edit } = actionsOf(row);
  const items = vmActions(row).filter((item) => !item || item === "separator" || offered(item, allows));
  const button = (/** @type {MenuAction | false} */ action, props = {}) =>
    offered(action, allows) && html`<${ActionButton} action=${action} ...${props} />`;
  return html`
    ${button(start || resume, { kind: "primary" })}${button(stop)}
    ${[restart, migrate, edit].map((action) => button(action, { class: "wide-only" }))}
    <${Menu} label="More actions" icon="more" iconOnly items=${items} />
  `;
}

/** @param {TabProps} props */
function Findings({ vm, row, allows }) {
  const actions = actionsOf(row);
  const needsHistory = ["stopped", "paused"].includes(row.state) && allows("VmService/ListVmEvents");
  const request = needsHistory ? { name: row.name, limit: EVENTS_SEARCHED } : null;
  const events = useCall("VmService/ListVmEvents", request, { refresh: row }).data?.events ?? [];
  return diagnose(vm, useNodes().get(vm.node), row.on_shared_pool, events).map(
    ({ tone, title, text, remedies = [] }) => {
      const buttons = remedies
        .map((name) => actions[name])
        .filter((action) => offered(action, allows))
        .map((action) => html`<${ActionButton} action=${action} small />`);
      if (row.operation && tone === "info") {
        buttons.push(html`<${Button} small href=${href("operations", row.operation)}>Follow the operation<//>`);
      }
      return html`<${Notice} key=${title} tone=${tone} title=${title} actions=${buttons.length > 0 && buttons}>${text}<//>`;
    },
  );
}

/** @param {{row: Schema<"VmSummary">, tabId: string}} props */
function VmPage({ row, tabId }) {
  const { name } = row;
  // The replication lag grows without any change of the VM's record.
  const result = useCall(
    "VmService/GetVmStatus",
    { name },
    { refresh: row, every: row.replication ? 10_000 : undefined },
  );
  const allowed = useCall("VmService/ListAllowedActions", { name }, { refresh: row.revision }).data?.allowed;
  const allows = (/** @type {Method} */ method) => allowed?.includes(method) ?? can(method);
  const tabs = TABS.filter(({ needs }) => !needs || allows(needs));
  const current = tabs.find(({ id }) => id === tabId) ?? tabs[0];
  const links = tabs.map(({ id, label }) => ({
    ...{ id, label, href: href("vms", name, id) },
    count: id === "snapshots" ? result.data?.vm?.snapshots.length : 0,
  }));
  /** @param {ReplyOf<"VmService/GetVmStatus">} reply */
  const content = ({ vm }) => html`
    ${current.id === "" && html`<${Findings} vm=${vm} row=${row} allows=${allows} />`}
    <${current.view} vm=${vm} row=${row} allows=${allows} />
  `;
  return html`
    <${Page}
      title=${name}
      subtitle=${row.description && html`<${UserText} text=${row.description} />`}
      crumbs=${CRUMBS}
      badge=${html`<${State} value=${row.state} />`}
      actions=${html`<${Actions} row=${row} allows=${allows} />`}
      tabs=${html`<${Tabs} label="Sections of ${name}" current=${current.id} tabs=${links} />`}
      fill=${current.id === "console" || current.id === "screen"}
    >
      <${Loaded} result=${result}>${content}<//>
    <//>
  `;
}

/** @param {{name: string}} props */
function MissingVm({ name }) {
  const synced = useSynced();
  const back = html`<${Button} href=${href("vms")}>Show all VMs<//>`;
  const missing = html`
    <${Empty} icon="search" title="There is no VM named ${name}" action=${back}>
      The VM may have been deleted or renamed, or it belongs to another tenant.
    <//>
  `;
  return html`<${Page} title=${name} crumbs=${CRUMBS}><${Card}>${synced ? missing : html`<${Loading} />`}<//><//>`;
}

/** @param {{params: {name: string, tab?: string}}} props */
export default function Vm({ params: { name, tab = "" } }) {
  const row = useVm(name);
  return row ? html`<${VmPage} key=${row.uuid} row=${row} tabId=${tab} />` : html`<${MissingVm} name=${name} />`;
}
