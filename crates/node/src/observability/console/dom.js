// Builds the elements of the console. Text from a node only ever becomes text nodes.

/** @import { Column, Content, List, Reports } from "./types.js" */

/** The most rows of a listing that are drawn. */
const ROWS_MAX = 200;

/** Control characters, and those that reorder or hide the text around them. */
const INVISIBLE = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu;

/** The name of the column by which each listing is sorted.
 * @type {Map<string, string>} */
const sortedBy = new Map();

/** @type {(child: Content) => Content} */
function visible(child) {
  if (typeof child !== "string") return child;
  return child.replace(INVISIBLE, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** @type {(tag: string, className: string, ...children: Content[]) => HTMLElement} */
export function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children.map(visible));
  return made;
}

/** @type {(id: string, ...children: Content[]) => void} */
export function show(id, ...children) {
  document.getElementById(id)?.replaceChildren(...children.map(visible));
}

/** @type {(value: number) => string} */
export const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 2 : 0 });

/** @type {(ms: number) => string} */
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

/** @type {(value: number) => string} */
const threeDigits = (value) =>
  value < 100 ? value.toLocaleString("en", { maximumSignificantDigits: 3 }) : number(value);

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${threeDigits(bytes / 1024 ** power)} ${units[power]}`;
}

/** @type {(us: number) => string} */
export function duration(us) {
  if (us < 1000) return `${Math.round(us)} µs`;
  if (us < 1e6) return `${threeDigits(us / 1e3)} ms`;
  if (us < 600e6) return `${threeDigits(us / 1e6)} s`;
  return us < 36_000e6 ? `${threeDigits(us / 60e6)} min` : `${threeDigits(us / 3600e6)} h`;
}

/** @type {(part: number, whole: number) => string} */
export function percent(part, whole) {
  const share = whole > 0 ? (100 * part) / whole : 0;
  return share > 0 && share < 1 ? "<1 %" : `${Math.round(share)} %`;
}

/** @type {<Item>(items: Item[], of: (item: Item) => number) => number} */
export const sum = (items, of) => items.reduce((total, item) => total + of(item), 0);

/** @type {<Item>(items: Item[], keyOf: (item: Item) => unknown[]) => Item[][]} */
export function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = JSON.stringify(keyOf(item));
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return [...groups.values()];
}

/** The items of all reports, each with its node.
 * @type {<Item>(reports: Reports<List<Item>>) => (Item & {node: number})[]} */
export const itemsOf = (reports) =>
  reports.flatMap(({ id, report }) => report.items.map((item) => ({ ...item, node: id })));

/** @type {(reports: Reports<List<unknown>>, what: string) => string[]} */
export const omissions = (reports, what) =>
  reports
    .filter(({ report }) => report.omitted > 0)
    .map(({ id, report }) => `Node ${id} has left out ${number(report.omitted)} ${what}.`);

/** A cell with a second, smaller line.
 * @type {(main: Content, ...details: (string | null)[]) => HTMLElement} */
export function detailed(main, ...details) {
  const shown = details.filter((detail) => detail !== null);
  return element("div", "", main, ...(shown.length > 0 ? [element("div", "faint", shown.join(" · "))] : []));
}

/** A figure above a bar of its share.
 * @type {(text: string, part: number, whole: number) => HTMLElement} */
export function measured(text, part, whole) {
  const bar = element("div", "");
  bar.style.width = `${whole > 0 ? (100 * part) / whole : 0}%`;
  return element("div", "", text, element("div", "bar", bar));
}

/** @type {(headings: string[], rows: Content[][], empty: string) => HTMLElement} */
export function table(headings, rows, empty) {
  if (rows.length === 0) return element("p", "faint", empty);
  const row = (/** @type {string} */ tag, /** @type {Content[]} */ cells) =>
    element("tr", "", ...cells.map((cell) => element(tag, "", cell)));
  return element("table", "", row("th", headings), ...rows.map((cells) => row("td", cells)));
}

/** Draws the rows that match the viewer's filter, in descending order of the chosen column.
 * @type {<Row>(id: string, listed: {columns: Column<Row>[], rows: Row[], textOf: (row: Row) => (string | null)[],
 *   order: string, empty: string, notes?: string[]}) => void} */
export function listing(id, listed) {
  const { columns, rows, textOf, empty, notes = [] } = listed;
  const filter = document.querySelector("input")?.value.toLowerCase() ?? "";
  const matching = rows.filter((row) => textOf(row).join(" ").toLowerCase().includes(filter));
  const order = columns.find((column) => column.name === (sortedBy.get(id) ?? listed.order));
  matching.sort((one, other) => (order?.value?.(other) ?? 0) - (order?.value?.(one) ?? 0));

  const headings = columns.map((column) => {
    const heading = element("th", column.value ? "figure" : "", column.name);
    if (column.hint) heading.title = column.hint;
    if (column === order) heading.setAttribute("aria-sort", "descending");
    if (!column.value) return heading;
    const button = element("button", "", column.name);
    button.addEventListener("click", () => {
      sortedBy.set(id, column.name);
      listing(id, listed);
    });
    heading.replaceChildren(button);
    return heading;
  });
  const lines = matching.slice(0, ROWS_MAX).map((row) => {
    const cells = columns.map((column) => element("td", column.value ? "figure" : "", column.show(row)));
    return element("tr", "", ...cells);
  });
  const content =
    lines.length > 0
      ? element("table", "", element("thead", "", element("tr", "", ...headings)), element("tbody", "", ...lines))
      : element("p", "faint", rows.length > 0 ? "Nothing matches the filter." : empty);
  const cut = matching.length > ROWS_MAX ? [`The first ${ROWS_MAX} of ${number(matching.length)} rows.`] : [];
  const buttons = () => [...document.querySelectorAll(`#${id} button`)];
  const focused = buttons().findIndex((button) => button.matches(":focus"));
  show(id, content, ...[...cut, ...notes].map((note) => element("p", "faint note", note)));
  /** @type {HTMLElement | undefined} */ (buttons()[focused])?.focus({ preventScroll: true });
}
