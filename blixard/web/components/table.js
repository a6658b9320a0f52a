import { useState } from "preact/hooks";
import { compareNames } from "../lib/format.js";
import { classes, html } from "../lib/html.js";
import { Icon } from "./icons.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} id
 * @property {string} label
 * @property {(row: Row) => Children} cell
 * @property {(row: Row) => string | number} [sort] makes the column sortable by this value
 * @property {"end"} [align]
 * @property {string} [width]
 * @property {boolean} [wide] hides the column on narrow screens
 * @property {boolean} [hideLabel] shows the label only to screen readers
 */

/**
 * Sorts rows by a column. The order is the ID of the column, with a leading "-" for descending order.
 * @template Row
 * @param {Row[]} rows
 * @param {Pick<Column<Row>, "id" | "sort">[]} columns
 * @param {string} order
 */
export function sortRows(rows, columns, order) {
  const sortValue = columns.find((column) => column.id === order.replace(/^-/, ""))?.sort;
  if (!sortValue) return rows;
  const sign = order.startsWith("-") ? -1 : 1;
  /** @type {(a: string | number, b: string | number) => number} */
  const compare = (a, b) => (a === b ? 0 : typeof a === "string" ? compareNames(a, String(b)) : a - Number(b));
  return rows
    .map((row) => ({ row, value: sortValue(row) }))
    .sort((a, b) => sign * compare(a.value, b.value))
    .map(({ row }) => row);
}

/** @param {{align?: string, wide?: boolean}} column */
function cellClass(column) {
  return classes(column.align === "end" && "align-end", column.wide && "wide-only");
}

/**
 * @template Row
 * @param {{column: Column<Row>, order: string, onSort: (order: string) => void, descendingFirst?: boolean, class?: string}} props
 */
export function HeaderCell({ column, order, onSort, descendingFirst, class: extra }) {
  const direction = { [column.id]: "ascending", [`-${column.id}`]: "descending" }[order];
  const descend = direction ? direction === "ascending" : descendingFirst;
  const label = column.hideLabel ? html`<span class="visually-hidden">${column.label}</span>` : column.label;
  const button = html`
    <button type="button" class="sort-button" onClick=${() => onSort(descend ? `-${column.id}` : column.id)}>
      ${label}${direction && html`<${Icon} name=${direction === "ascending" ? "arrow-up" : "arrow-down"} />`}
    </button>
  `;
  return html`
    <th scope="col" class=${classes(cellClass(column), extra)} style=${{ width: column.width }} aria-sort=${direction}>
      ${column.sort ? button : label}
    </th>
  `;
}

/**
 * A table that draws all its rows. It suits up to a few hundred rows.
 * @template Row
 * @param {object} props
 * @param {string} props.label
 * @param {(Column<Row> | false | null | undefined)[]} props.columns
 * @param {Row[]} props.rows
 * @param {(row: Row) => string | number} [props.rowKey]
 * @param {Children} [props.empty] replaces the table if there are no rows
 * @param {string} [props.initialSort] the ID of a column, with a leading "-" for descending order
 */
export function Table({ label, columns, rows, rowKey, empty, initialSort = "" }) {
  const [order, setOrder] = useState(initialSort);
  if (!rows.length && empty) return typeof empty === "string" ? html`<p class="empty muted">${empty}</p>` : empty;
  const shown = columns.filter((column) => !!column);
  return html`
    <div class="table-scroll" role="group" aria-label=${label} tabindex="0">
      <table class="table" aria-label=${label}>
        <thead>
          <tr>
            ${shown.map((column) => html`<${HeaderCell} column=${column} order=${order} onSort=${setOrder} />`)}
          </tr>
        </thead>
        <tbody>
          ${sortRows(rows, shown, order).map(
            (row, index) => html`
              <tr key=${rowKey?.(row) ?? index}>
                ${shown.map((column) => html`<td class=${cellClass(column)}>${column.cell(row)}</td>`)}
              </tr>
            `,
          )}
        </tbody>
      </table>
    </div>
  `;
}
