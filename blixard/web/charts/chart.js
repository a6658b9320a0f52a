import { useEffect, useRef, useState } from "preact/hooks";
import { dateTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { loadStyles } from "../lib/styles.js";
import { useTheme } from "../store/theme.js";
import { summarize, UNITS } from "./series.js";

await loadStyles(new URL("./chart.css", import.meta.url));

/**
 * @typedef {object} ChartData
 * @property {import("./series.js").Unit} unit
 * @property {number[]} times In seconds since the epoch, ascending.
 * @property {import("./series.js").Series[]} series At most four.
 * @property {number} [max] The value axis reaches at least this value.
 * @property {{ time: number }[]} [marks] Events, which are drawn as vertical lines.
 */

/**
 * The text alternative of a chart.
 * @param {string} title
 * @param {ChartData} data
 */
function describe(title, { unit, series }) {
  const { format } = UNITS[unit];
  const sentences = series.map(({ label, values }) => {
    const summary = summarize(values);
    if (!summary) return `${label}: no data.`;
    return `${label}: latest ${format(summary.latest)}, average ${format(summary.average)}, peak ${format(summary.peak)}.`;
  });
  return `${title} chart. ${sentences.join(" ")}`;
}

/**
 * A line chart over time. The legend shows the newest values, or the values under the pointer.
 * @param {ChartData & { title: string }} props
 */
export function Chart({ title, ...data }) {
  const theme = useTheme();
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {ReturnType<typeof import("./plot.js").createPlot> | null} */ (null));
  const newest = useRef(data);
  newest.current = data;
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  const [failed, setFailed] = useState(false);

  useEffect(() => {
    let mounted = true;
    import("./plot.js").then(
      ({ createPlot }) => {
        if (mounted && element.current) plot.current = createPlot(element.current, newest.current, setPointed);
      },
      () => setFailed(true),
    );
    return () => {
      mounted = false;
      plot.current?.destroy();
      plot.current = null;
    };
  }, [theme, data.series.length]);
  useEffect(() => plot.current?.update(data), [data.times, data.series, data.unit, data.max, data.marks]);

  const description = describe(title, data);
  const shown = (/** @type {(number | null)[]} */ values) => {
    const value = pointed === null ? summarize(values)?.latest : values[pointed];
    return typeof value === "number" ? UNITS[data.unit].format(value) : "–";
  };
  const time = pointed === null ? undefined : data.times[pointed];
  return html`
    <figure class="chart">
      <figcaption class="chart-caption">
        <span class="chart-title">${title}</span>
        <span class="chart-time muted small">${time && dateTime(time * 1000).slice(5)}</span>
        ${data.series.map(
          ({ label, values }, index) => html`
            <span class="chart-series small series-${index + 1}"><span class="muted">${label}</span>${shown(values)}</span>
          `,
        )}
      </figcaption>
      ${
        failed
          ? html`<p class="muted">The chart could not be loaded. ${description}</p>`
          : html`<div class="chart-plot" role="img" aria-label=${description} ref=${element} />`
      }
    </figure>
  `;
}
