// Tooltips and the hiding of curves. The page defines `figure`.
const svg = /** @type {SVGSVGElement} */ (document.querySelector("svg"));
const tip = /** @type {HTMLElement} */ (document.getElementById("tip"));
const hidden = new Set();
const rings = svg.appendChild(document.createElementNS(svg.namespaceURI, "g"));

/** @type {(selector: string) => NodeListOf<SVGElement>} */
const shapes = (selector) => document.querySelectorAll(selector);

// Clicking a legend entry toggles its curve.
for (const key of shapes("[data-key]")) {
  const curve = Number(key.dataset.key);
  const toggle = () => {
    const off = !hidden.delete(curve);
    if (off) hidden.add(curve);
    key.classList.toggle("off", off);
    key.setAttribute("aria-pressed", String(!off));
    for (const line of shapes(`[data-curve="${curve}"]`)) line.style.display = off ? "none" : "";
  };
  key.setAttribute("role", "button");
  key.setAttribute("tabindex", "0");
  key.setAttribute("aria-pressed", "true");
  key.addEventListener("click", toggle);
  key.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    toggle();
  });
}

/** Returns the point nearest to the pointer and all points with the same x in that panel.
 * @type {(x: number, y: number) => Spot[]} */
function pointed(x, y) {
  let best = { distance: 60, at: 0, shown: /** @type {Spot[]} */ ([]) };
  for (const panel of figure.panels) {
    const shown = panel.filter(([curve]) => !hidden.has(curve));
    for (const point of shown) {
      const distance = Math.hypot(point[1] - x, point[2] - y);
      if (distance < best.distance) best = { distance, at: point[1], shown };
    }
  }
  return best.shown.filter((point) => Math.abs(point[1] - best.at) < 0.2);
}

/** @type {(points: Spot[], event: PointerEvent) => void} */
function show(points, event) {
  rings.replaceChildren(
    ...points.map(([curve, x, y]) => {
      const ring = document.createElementNS(svg.namespaceURI, "circle");
      const look = { cx: x, cy: y, r: 7, fill: "none", stroke: figure.curves[curve][1], "stroke-width": 2 };
      for (const [name, value] of Object.entries(look)) ring.setAttribute(name, String(value));
      return ring;
    }),
  );
  tip.hidden = points.length === 0;
  if (tip.hidden) return;
  const heading = document.createElement("b");
  heading.textContent = `${figure.x}: ${points[0][3]}`;
  tip.replaceChildren(
    heading,
    ...points.map(([curve, , , , value]) => {
      const row = document.createElement("div");
      const dot = document.createElement("i");
      const [name, colour] = figure.curves[curve];
      dot.style.background = colour;
      row.append(dot, `${name}: ${value}`);
      return row;
    }),
  );
  const frame = svg.getBoundingClientRect();
  const left = event.clientX - frame.left;
  const isRight = left > frame.width / 2;
  tip.style.left = `${isRight ? left - tip.offsetWidth - 16 : left + 16}px`;
  tip.style.top = `${event.clientY - frame.top + 16}px`;
}

svg.addEventListener("pointermove", (event) => {
  const at = new DOMPoint(event.clientX, event.clientY).matrixTransform(svg.getScreenCTM()?.inverse());
  show(pointed(at.x, at.y), event);
});
svg.addEventListener("pointerleave", (event) => show([], event));
