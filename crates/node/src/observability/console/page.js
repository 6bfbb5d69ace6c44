// Polls the node for the page that the address names, and draws what all pages have in common.

/** @import { Heading, Whole } from "./types.js" */

import { element, show } from "./dom.js";
import { drawClients, drawTables } from "./inventory.js";
import { drawOverview } from "./overview.js";
import { drawRequests, drawSlowStatements, drawStatements } from "./statements.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 6000;

/** Each page knows the type of its reports. `ids` are the chosen nodes, including those without a report.
 * @type {Map<string, (reports: any, whole: any, ids: number[]) => void>} */
const PAGES = new Map(
  Object.entries({
    overview: drawOverview,
    requests: drawRequests,
    statements: drawStatements,
    slow: drawSlowStatements,
    clients: drawClients,
    tables: drawTables,
  }),
);

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const chooser = /** @type {HTMLSelectElement} */ (document.querySelector("select"));
const filter = /** @type {HTMLInputElement} */ (document.querySelector("input"));

let page = "overview";
/** The last answer for that page.
 * @type {Whole<Partial<Heading>> | null} */
let whole = null;
/** Counts the polls. Only the last one may draw, and start the next. */
let polls = 0;

/** @type {(whole: Whole<Partial<Heading>>) => void} */
function drawHealth({ level, not_ready, problems, all_problems, nodes, outlook }) {
  const isWell = nodes.every(({ report }) => report && (report.level ?? "well") === "well");
  if (level === "well" && isWell) show("health", element("span", "good", "ready"));
  else if (not_ready) show("health", element("span", "bad", `not ready: ${not_ready}`));
  else show("health", element("span", "warn", "degraded"));
  show("outlook", ...outlook.map((line) => element("li", "", line)));
  show("problems", ...all_problems.map((line) => element("li", "", line)));

  const down = problems.filter(({ condition }) => condition === "node_down").map(({ node }) => node);
  const silent = nodes.filter(({ id, report }) => !report && !down.includes(id));
  show("silent", ...silent.map(({ id, error }) => element("li", "", `Node ${id} did not answer: ${error}.`)));
}

/** @type {(ids: number[]) => void} */
function offerNodes(ids) {
  const values = ["", ...ids.map(String)];
  // Replacing the options would close the open list.
  if (values.join() === [...chooser.options].map((option) => option.value).join()) return;
  const chosen = chooser.value;
  const option = (/** @type {string} */ id) => new Option(id ? `node ${id}` : "all nodes", id, false, id === chosen);
  chooser.replaceChildren(...values.map(option));
}

/** @type {(whole: Whole<Partial<Heading>>) => void} */
function drawHeading(whole) {
  document.title = `node ${whole.node} · ${whole.cluster_name}`;
  show("title", whole.cluster_name);
  show("subtitle", `node ${whole.node} · accordd ${whole.version}`);
  drawHealth(whole);
  offerNodes(whole.nodes.map(({ id }) => id));
}

function draw() {
  if (!whole) return;
  const ids = whole.nodes.map(({ id }) => id).filter((id) => ["", String(id)].includes(chooser.value));
  const reports = whole.nodes.filter(({ id, report }) => report && ids.includes(id));
  // Without a report, a page would say that there is nothing to list.
  main.hidden = reports.length === 0;
  show("absent", ...(main.hidden ? [element("li", "", `No figures, because node ${ids} did not answer.`)] : []));
  PAGES.get(page)?.(reports, whole, ids);
  main.classList.remove("stale");
}

/** @type {(text: string) => void} */
function drawFailure(text) {
  whole = null;
  show("health", element("span", "bad", text));
  show("outlook");
  show("problems");
  show("silent");
  main.classList.add("stale");
}

async function poll() {
  const number = ++polls;
  try {
    // A relative URL would inherit a user name from the page's, which fetch refuses.
    const url = `${location.origin}${location.pathname}/cluster/${page}`;
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    const text = await response.text();
    if (number !== polls) return;
    if (response.ok) {
      const selection = getSelection();
      // Drawing would undo a selection that the viewer is about to copy.
      const isSelecting = whole && selection?.type === "Range" && main.contains(selection.anchorNode);
      whole = /** @type {Whole<Partial<Heading>>} */ (JSON.parse(text));
      drawHeading(whole);
      if (!isSelecting) draw();
    } else {
      drawFailure(text.trim());
    }
  } catch (error) {
    if (number !== polls) return;
    drawFailure(`no answer from the node: ${error instanceof Error ? error.message : error}`);
  }
  setTimeout(() => number === polls && poll(), POLL_MS);
}

function openPage() {
  const wanted = location.hash.replace("#/", "");
  page = PAGES.has(wanted) ? wanted : "overview";
  whole = null;
  filter.value = "";
  filter.hidden = page === "overview";
  main.classList.add("stale");
  for (const section of main.querySelectorAll("section")) section.hidden = section.dataset.page !== page;
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.getAttribute("href") === `#/${page}` ? "page" : null;
  }
  poll();
}

chooser.addEventListener("change", draw);
filter.addEventListener("input", draw);
addEventListener("hashchange", openPage);
openPage();
