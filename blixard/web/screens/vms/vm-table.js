// The table of the VM list. It draws only the rows in view, so that its speed does not depend on the number of VMs.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { Icon, Menu } from "../../components/index.js";
import { HeaderCell } from "../../components/table.js";
import { count } from "../../lib/format.js";
import { classes, html } from "../../lib/html.js";
import { useUsage } from "../../store/usage.js";
import { vmActions } from "../vm/actions.js";

/** @import { Group, Line } from "./arrange.js" */
/** @import { VmColumn } from "./columns.js" */
/** @import { Selection } from "./selection.js" */
/** @typedef {Schema<"VmSummary">} Vm */

/** styles/screens.css gives the rows the same height. */
const ROW_HEIGHT = 40;
/** Rows beyond the edges, which cover scrolling and give the Tab key a target. Each costs layout and paint time. */
const OVERSCAN = 4;
/** Usage is requested for whole blocks of lines, so that most scrolling needs no new request. */
const USAGE_BLOCK = 100;
const SCROLL_PAUSE_MS = 200;
/** After a jump, rows are completed in steps, because a screen of rows at once would be a long task on a slow computer. */
const ROWS_PER_STEP = 5;

/** @param {VmColumn} column */
const visibility = ({ from }) => (from ? `from-${from}` : undefined);

/** @param {{vms: Vm[], label: string, selection: Selection}} props */
function SelectAll({ vms, label, selection }) {
  const selected = useMemo(() => vms.filter((vm) => selection.uuids.has(vm.uuid)).length, [vms, selection.uuids]);
  const all = selected === vms.length;
  return html`
    <input type="checkbox" aria-label=${label} checked=${all} indeterminate=${selected > 0 && !all} onChange=${() => selection.set(vms, !all)} />
  `;
}

/** @param {{vm: Vm, index: number, columns: VmColumn[], usage?: Schema<"Usage">, selection: Selection | null}} props */
function VmRow({ vm, index, columns, usage, selection }) {
  const selected = selection?.uuids.has(vm.uuid) ?? false;
  const toggle = (/** @type {MouseEvent} */ event) => selection?.toggle(vm, event.shiftKey);
  // Preact skips a subtree whose virtual node is unchanged, so scrolling draws only the rows that enter the view.
  const cells = useMemo(
    () => html`
      ${columns.map((column) => html`<td class=${visibility(column)}>${column.cell(vm, vm.state === "stopped" ? undefined : usage)}</td>`)}
      <td class="menu-cell"><${Menu} label=${`Actions for ${vm.name}`} iconOnly small items=${vmActions(vm)} /></td>
    `,
    [vm, columns, usage],
  );
  return html`
    <tr class=${classes(selected && "selected")} aria-rowindex=${index + 2} data-vm=${vm.name}>
      ${selection && html`<td class="select-cell"><input type="checkbox" aria-label=${`Select ${vm.name}`} checked=${selected} onClick=${toggle} /></td>`}
      ${cells}
    </tr>
  `;
}

/** @param {{group: Group, index: number, columns: VmColumn[], collapsed: boolean, onToggle: () => void, selection: Selection | null}} props */
function GroupRow({ group, index, columns, collapsed, onToggle, selection }) {
  const running = useMemo(() => group.vms.filter((vm) => vm.state === "running").length, [group]);
  return html`
    <tr class="group" aria-rowindex=${index + 2}>
      ${selection && html`<td class="select-cell"><${SelectAll} vms=${group.vms} label=${`Select group ${group.label}`} selection=${selection} /></td>`}
      <td colspan="2">
        <button type="button" class="group-toggle" aria-expanded=${!collapsed} onClick=${onToggle}>
          <${Icon} name=${collapsed ? "chevron-right" : "chevron-down"} />
          <strong>${group.label}</strong>
          <span class="muted">${count(group.vms.length, "VM")}, ${running} running</span>
        </button>
      </td>
      ${columns.slice(2).map((column) => html`<td class=${visibility(column)} />`)}
      <td />
    </tr>
  `;
}

/**
 * Stands in for a row while the list scrolls too fast to read more than the names.
 * @param {{line: Line, index: number, columns: VmColumn[], selectable: boolean}} props
 */
function BriefRow({ line, index, columns, selectable }) {
  const emptyCells = useMemo(
    () => html`${columns.slice(1).map((column) => html`<td class=${visibility(column)} />`)}<td />`,
    [columns],
  );
  return html`
    <tr class="brief" aria-rowindex=${index + 2}>
      ${selectable && html`<td />`}<td>${line.group ? line.group.label : line.vm.name}</td>${emptyCells}
    </tr>
  `;
}

/**
 * Tracks the first line in view, and how many rows are drawn completely. After a jump, all rows are brief, and they
 * are completed in steps once scrolling pauses.
 * @param {number} rows the most rows that are drawn
 */
function useScrollPosition(rows) {
  const [position, setPosition] = useState({ top: 0, complete: Number.POSITIVE_INFINITY });
  useEffect(() => {
    if (position.complete === Number.POSITIVE_INFINITY) return;
    const next = position.complete + ROWS_PER_STEP;
    const advance = () =>
      setPosition((old) =>
        old === position ? { ...old, complete: next < rows ? next : Number.POSITIVE_INFINITY } : old,
      );
    const timer = setTimeout(advance, position.complete ? 0 : SCROLL_PAUSE_MS / 2);
    return () => clearTimeout(timer);
  }, [position]);

  /** @param {{currentTarget: HTMLElement}} event */
  const onScroll = ({ currentTarget }) => {
    const top = Math.floor(currentTarget.scrollTop / ROW_HEIGHT);
    setPosition((old) =>
      top === old.top ? old : { top, complete: Math.abs(top - old.top) > 2 * ROWS_PER_STEP ? 0 : old.complete },
    );
  };
  return { ...position, onScroll };
}

/**
 * Returns the usage of the VMs around the given lines, once scrolling has paused.
 * @param {Line[]} lines
 * @param {number} first
 * @param {number} last
 */
function useUsageInView(lines, first, last) {
  const start = first - (first % USAGE_BLOCK);
  const end = Math.ceil(last / USAGE_BLOCK) * USAGE_BLOCK;
  const wanted = useMemo(() => lines.slice(start, end).flatMap(({ vm }) => (vm ? [vm.name] : [])), [lines, start, end]);
  const [names, setNames] = useState(wanted);
  useEffect(() => {
    const timer = setTimeout(() => setNames(wanted), SCROLL_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [wanted.join()]);
  return useUsage(names.length ? { vm_names: names.toSorted() } : null).vms;
}

/**
 * @param {object} props
 * @param {Vm[]} props.vms all VMs that match the filter
 * @param {Line[]} props.lines
 * @param {VmColumn[]} props.columns
 * @param {string} props.view changes when the list should scroll back to the top
 * @param {string} props.order
 * @param {(order: string) => void} props.onSort
 * @param {Set<string>} props.collapsed
 * @param {(value: string) => void} props.onToggleGroup
 * @param {Selection | null} props.selection null if the user may not change VMs
 */
export function VmTable({ vms, lines, columns, view, order, onSort, collapsed, onToggleGroup, selection }) {
  const scroller = useRef(/** @type {HTMLElement | null} */ (null));
  const [inView, setInView] = useState(Math.ceil(innerHeight / ROW_HEIGHT));
  useEffect(() => {
    const onResize = () => {
      const listTop = Math.max(0, scroller.current?.getBoundingClientRect().top ?? 0);
      setInView(Math.max(1, Math.ceil((innerHeight - listTop) / ROW_HEIGHT)));
    };
    onResize();
    addEventListener("resize", onResize);
    return () => removeEventListener("resize", onResize);
  }, []);
  useEffect(() => {
    scroller.current?.scrollTo(0, 0);
  }, [view]);

  const { top, complete, onScroll } = useScrollPosition(inView + 2 * OVERSCAN);
  const first = Math.max(0, Math.min(top, lines.length - inView) - OVERSCAN);
  const last = Math.min(lines.length, top + inView + OVERSCAN);
  const usage = useUsageInView(lines, first, last);

  /** @type {(key: string, rows: number) => Children} */
  const spacer = (key, rows) =>
    rows > 0 &&
    html`<tr key=${key} class="spacer" aria-hidden="true" style=${{ height: `${rows * ROW_HEIGHT}px` }}><td /></tr>`;
  /** @type {(line: Line, offset: number) => Children} */
  const row = (line, offset) => {
    const { key, vm, group } = line;
    // Brief rows have no state, so they are keyed by their position and only their text changes.
    if (offset >= complete) {
      return html`<${BriefRow} key=${offset} line=${line} index=${first + offset} columns=${columns} selectable=${Boolean(selection)} />`;
    }
    const shared = { index: first + offset, columns, selection };
    if (!group) return html`<${VmRow} key=${key} vm=${vm} usage=${usage.get(vm.name)} ...${shared} />`;
    const onToggle = () => onToggleGroup(group.value);
    return html`<${GroupRow} key=${key} group=${group} collapsed=${collapsed.has(group.value)} onToggle=${onToggle} ...${shared} />`;
  };
  /** @param {VmColumn} column */
  const header = (column) => html`
    <${HeaderCell} column=${column} class=${visibility(column)} order=${order} descendingFirst=${column.descendingFirst} onSort=${onSort} />
  `;
  return html`
    <div class="vm-scroll" ref=${scroller} onScroll=${onScroll}>
      <table class="table vm-table" aria-label="Virtual machines" aria-rowcount=${lines.length + 1}>
        <thead>
          <tr aria-rowindex="1">
            ${selection && html`<th class="select-cell" scope="col"><${SelectAll} vms=${vms} label="Select all VMs" selection=${selection} /></th>`}
            ${columns.map(header)}
            <th class="menu-cell" scope="col"><span class="visually-hidden">Actions</span></th>
          </tr>
        </thead>
        <tbody>
          ${spacer("above", first)}${lines.slice(first, last).map(row)}${spacer("below", lines.length - last)}
        </tbody>
      </table>
    </div>
  `;
}
