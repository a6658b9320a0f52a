import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { classes, html } from "../lib/html.js";
import { can } from "../store/session.js";
import { Button } from "./buttons.js";
import { Icon } from "./icons.js";

/**
 * @typedef {object} MenuAction
 * @property {string} label
 * @property {string} [icon]
 * @property {() => void} [onSelect]
 * @property {string} [href]
 * @property {boolean} [danger]
 * @property {string | false} [disabled] why the item cannot be used, which is shown beside its label
 * @property {boolean} [checked] makes the item one of several choices
 * @property {Method} [needs] hides the item from users who may not call this method
 */
/** @typedef {MenuAction | "separator" | false | null | undefined | "" | 0} MenuItem */

const MARGIN = 8;

/**
 * Removes the items that the user may not use, and the separators that then separate nothing.
 * @param {MenuItem[]} items
 */
function visibleItems(items) {
  /** @type {(MenuAction | "separator")[]} */
  const visible = [];
  for (const item of items) {
    if (!item) continue;
    const shown = item === "separator" ? typeof visible.at(-1) === "object" : !item.needs || can(item.needs);
    if (shown) visible.push(item);
  }
  return visible.at(-1) === "separator" ? visible.slice(0, -1) : visible;
}

/**
 * A button that opens a list of actions. It is not shown if the list is empty.
 * @param {object} props
 * @param {string} props.label
 * @param {MenuItem[]} props.items
 * @param {string} [props.icon]
 * @param {boolean} [props.iconOnly]
 * @param {boolean} [props.small]
 * @param {"primary" | "quiet"} [props.kind]
 * @param {Children} [props.header] text above the items
 * @param {Children} [props.children] replaces the label on the button
 */
export function Menu({ label, items, icon, iconOnly, small, kind, header, children }) {
  const [anchor, setAnchor] = useState(/** @type {HTMLElement | null} */ (null));
  const visible = visibleItems(items);
  if (!visible.length) return null;
  const close = () => {
    anchor?.focus({ preventScroll: true });
    setAnchor(null);
  };
  return html`
    <${Button}
      kind=${kind ?? (iconOnly ? "quiet" : undefined)}
      icon=${icon ?? (iconOnly ? "more" : undefined)}
      small=${small}
      class=${classes(iconOnly && "icon-only")}
      aria-label=${iconOnly || children ? label : undefined}
      aria-haspopup="menu"
      aria-expanded=${Boolean(anchor)}
      onClick=${(/** @type {{currentTarget: HTMLElement}} */ event) => setAnchor(anchor ? null : event.currentTarget)}
    >
      ${!iconOnly && html`${children ?? label}<${Icon} name="chevron-down" />`}
    <//>
    ${anchor && html`<${MenuList} label=${label} items=${visible} header=${header} anchor=${anchor} onClose=${close} />`}
  `;
}

/**
 * Places the menu below its button, or above it if there is no room below.
 * @param {HTMLElement} menu
 * @param {HTMLElement} anchor
 */
function position(menu, anchor) {
  const button = anchor.getBoundingClientRect();
  const { width, height } = menu.getBoundingClientRect();
  const left = button.left + button.width / 2 < innerWidth / 2 ? button.left : button.right - width;
  const top = button.bottom + height + MARGIN < innerHeight ? button.bottom + 4 : button.top - height - 4;
  menu.style.left = `${Math.max(MARGIN, Math.min(left, innerWidth - width - MARGIN))}px`;
  menu.style.top = `${Math.max(MARGIN, top)}px`;
}

/** @param {{label: string, items: (MenuAction | "separator")[], header: Children, anchor: HTMLElement, onClose: () => void}} props */
function MenuList({ label, items, header, anchor, onClose }) {
  const ref = useRef(/** @type {HTMLElement | null} */ (null));
  const enabledItems = () =>
    /** @type {HTMLElement[]} */ ([...(ref.current?.querySelectorAll(".menu-item:not(:disabled)") ?? [])]);

  useLayoutEffect(() => {
    const menu = ref.current;
    if (!menu) return;
    // A popover is drawn in the top layer, where no scrolling table or card can clip it.
    menu.showPopover();
    const place = () => position(menu, anchor);
    place();
    (enabledItems()[0] ?? menu).focus();
    /** @param {Event} event */
    const closeIfOutside = ({ target }) => {
      if (!(target instanceof Node && (menu.contains(target) || anchor.contains(target)))) onClose();
    };
    const listeners = new AbortController();
    const options = { capture: true, signal: listeners.signal };
    addEventListener("pointerdown", closeIfOutside, options);
    addEventListener("scroll", place, options);
    addEventListener("resize", place, options);
    return () => listeners.abort();
  }, []);

  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => {
    if (event.key === "Tab") return onClose();
    const enabled = enabledItems();
    const index = enabled.indexOf(/** @type {HTMLElement} */ (document.activeElement));
    const target = { ArrowDown: (index + 1) % enabled.length, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
    if (target === undefined && event.key !== "Escape") return;
    event.preventDefault();
    event.stopPropagation();
    if (target === undefined) onClose();
    else enabled.at(target)?.focus();
  };

  return html`
    <div class="menu" popover="manual" tabindex="-1" ref=${ref} onKeyDown=${onKeyDown}>
      ${header && html`<div class="menu-header">${header}</div><hr />`}
      <div role="menu" aria-label=${label}>
        ${items.map((item) => (item === "separator" ? html`<hr />` : html`<${Item} item=${item} onClose=${onClose} />`))}
      </div>
    </div>
  `;
}

/** @param {{item: MenuAction, onClose: () => void}} props */
function Item({ item, onClose }) {
  const link = item.href && !item.disabled;
  const onClick = () => {
    onClose();
    item.onSelect?.();
  };
  return html`
    <${link ? "a" : "button"}
      class=${classes("menu-item", item.danger && "danger")}
      role=${item.checked === undefined ? "menuitem" : "menuitemradio"}
      aria-checked=${item.checked}
      tabindex="-1"
      onClick=${onClick}
      ...${link ? { href: item.href } : { type: "button", disabled: Boolean(item.disabled) }}
    >
      ${item.icon && html`<${Icon} name=${item.icon} />`}
      <span class="grow">${item.label}</span>
      ${item.disabled && html`<span class="small">${item.disabled}</span>`}
      ${item.checked && html`<${Icon} name="check" />`}
    <//>
  `;
}
