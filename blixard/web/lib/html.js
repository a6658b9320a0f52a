import htm from "htm";
import { h } from "preact";

/** The template tag for markup. Interpolated values become text nodes or attributes, and are never parsed as HTML. */
export const html = htm.bind(h);

/**
 * Joins the class names that are not falsy.
 * @param {...unknown} names
 */
export function classes(...names) {
  return names.filter(Boolean).join(" ");
}
