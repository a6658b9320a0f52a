// Draws series with uPlot. chart.js imports this module on demand, so that a page without charts never loads uPlot.

import uPlot from "uplot";
import { dateTime } from "../lib/format.js";
import { loadStyles } from "../lib/styles.js";
import { UNITS, valueTicks } from "./series.js";

await loadStyles(new URL("../vendor/uplot/dist/uPlot.min.css", import.meta.url));

/** @typedef {import("./chart.js").ChartData} ChartData */

const DAY_SECONDS = 86400;
const DAY_AND_MONTH = new Intl.DateTimeFormat("en-US", { month: "short", day: "numeric" });

/**
 * @param {number} seconds
 * @param {number} step The seconds between two ticks.
 */
function timeLabel(seconds, step) {
  const time = dateTime(seconds * 1000).slice(11, 16);
  return step >= DAY_SECONDS || time === "00:00" ? DAY_AND_MONTH.format(seconds * 1000) : time;
}

/**
 * Returns the indexes of values between two gaps. A line needs two values, so these are drawn as dots.
 * @param {uPlot} plot
 * @param {number} seriesIndex
 */
function isolatedPoints(plot, seriesIndex) {
  const values = plot.data[seriesIndex];
  const has = (/** @type {number} */ index) => typeof values[index] === "number";
  return Array.from(values, (_, index) => index).filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

/**
 * Draws a dashed vertical line at each marked time.
 * @param {uPlot} plot
 * @param {{ time: number }[]} marks
 * @param {string} color
 */
function drawMarks(plot, marks, color) {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.strokeStyle = color;
  ctx.lineWidth = devicePixelRatio;
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio]);
  ctx.beginPath();
  for (const { time } of marks) {
    const x = plot.valToPos(time, "x", true);
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}

/**
 * Fills an element with a plot in the colours of the current theme. The plot follows the element's size.
 * @param {HTMLElement} element
 * @param {ChartData} initial
 * @param {(index: number | null) => void} onPoint Called with the index of the time under the pointer.
 */
export function createPlot(element, initial, onPoint) {
  let data = initial;
  const style = getComputedStyle(element);
  const token = (/** @type {string} */ name) => style.getPropertyValue(name).trim();
  const ticks = () => valueTicks(data.unit, data.series, data.max);
  const columns = () => /** @type {uPlot.AlignedData} */ ([data.times, ...data.series.map(({ values }) => values)]);
  const size = () => ({ width: element.clientWidth, height: element.clientHeight });
  const axis = { stroke: token("--text-muted"), font: `11px ${token("--font")}`, ticks: { show: false }, gap: 6 };
  const lines = data.series.map((_, index) => {
    const color = token(`--series-${index + 1}`);
    const points = { show: false, filter: isolatedPoints, size: 4, fill: color };
    return { stroke: color, fill: `${color}1f`, width: 1.5, points };
  });
  const plot = new uPlot(
    {
      ...size(),
      padding: [8, 14, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: "charts" } },
      scales: { y: { range: () => [0, Math.max(...ticks())] } },
      series: [{}, ...lines],
      axes: [
        {
          ...axis,
          size: 24,
          space: 64,
          grid: { show: false },
          values: (_plot, times, _axis, _space, step) => times.map((time) => timeLabel(time, step)),
        },
        {
          ...axis,
          size: 68,
          grid: { stroke: token("--chart-grid"), width: 1 },
          splits: ticks,
          values: (_plot, values) => values.map((value) => UNITS[data.unit].format(value)),
        },
      ],
      hooks: {
        setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)],
        draw: [(drawn) => drawMarks(drawn, data.marks ?? [], token("--text-muted"))],
      },
    },
    columns(),
    element,
  );
  // Resizing inside the observer's callback would be reported as an observer loop.
  const observer = new ResizeObserver(() => requestAnimationFrame(() => plot.setSize(size())));
  observer.observe(element);
  return {
    /** @param {ChartData} next Must have as many series as before. */
    update(next) {
      data = next;
      plot.setData(columns());
    },
    destroy() {
      observer.disconnect();
      plot.destroy();
    },
  };
}
