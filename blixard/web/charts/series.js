// Pure helpers for time series: units, axis ticks, gaps and summaries.

import { bytes, rate } from "../lib/format.js";

/** @typedef {"percent" | "bytes" | "bytes_per_second"} Unit A percent value runs from 0 to 100. */
/** @typedef {{ label: string, values: (number | null)[] }} Series A null value is a gap. */

const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);

/**
 * For each unit: its format, the allowed distances between ticks, and the smallest top of the axis, which keeps the
 * noise of an idle machine from filling the chart.
 * @type {Record<Unit, { format: (value: number) => string, steps: number[], least: number }>}
 */
export const UNITS = {
  percent: { format: (value) => `${Number(value.toFixed(1))}%`, steps: [1, 2, 5, 10, 25], least: 4 },
  bytes: { format: bytes, steps: BINARY_STEPS, least: 1024 },
  bytes_per_second: { format: rate, steps: BINARY_STEPS, least: 1024 },
};

/**
 * Returns the ticks of the value axis: zero and at most four round steps, which reach the peak or `max`.
 * @param {Unit} unit
 * @param {Series[]} series
 * @param {number} [max]
 */
export function valueTicks(unit, series, max = 0) {
  const { steps, least } = UNITS[unit];
  const top = Math.max(least, max, ...series.map(({ values }) => summarize(values)?.peak ?? 0));
  const step = steps.find((candidate) => candidate * 4 >= top) ?? top / 4;
  return Array.from({ length: Math.ceil(top / step) + 1 }, (_, index) => index * step);
}

/**
 * Returns the newest, average and largest value, or null if there are only gaps.
 * @param {(number | null)[]} values
 */
export function summarize(values) {
  const known = values.filter((value) => value !== null);
  if (known.length === 0) return null;
  const average = known.reduce((sum, value) => sum + value, 0) / known.length;
  return { latest: known[known.length - 1], average, peak: Math.max(...known) };
}

/**
 * Places points on a regular time axis. A step without a point becomes null, so that no line crosses an outage.
 * @template {{ at_ms: number }} Point
 * @param {{ start_ms: number, end_ms: number, step_seconds: number, points: Point[] }} history
 * @returns {{ times: number[], points: (Point | null)[] }} The times are in seconds.
 */
export function withGaps({ start_ms, end_ms, step_seconds, points }) {
  const byTime = new Map(points.map((point) => [point.at_ms / 1000, point]));
  const times = [];
  const first = Math.ceil(start_ms / 1000 / step_seconds) * step_seconds;
  for (let time = first; time <= end_ms / 1000; time += step_seconds) times.push(time);
  return { times, points: times.map((time) => byTime.get(time) ?? null) };
}
