// The history explorer. Its input is built by document/explorer.rs; times are in microseconds.
// All of that input is untrusted, so it reaches the page only as text, never as HTML.

const $ = (id) => document.getElementById(id);
const [run, encoded] = JSON.parse($("history").textContent);
const operations = encoded
  .map(([index, start, latency, process, node, key, outcome, text]) => (
    { index, start, end: start + latency, latency, process, node, key, outcome, text }))
  .sort((a, b) => a.index - b.index);

const GUTTER = 100, AXIS = 22, ROW = 20, LISTED_MAX = 100;
const chart = $("chart"), pen = chart.getContext("2d");
const contextRows = [...new Set(run.bars.map((bar) => bar[2]))];
const clientsTop = AXIS + ROW * contextRows.length;
const clientHeight = Math.min(ROW, 500 / run.clients);
const height = clientsTop + clientHeight * run.clients;
const total = Math.max(run.end * 1.01, 1000);

let from = 0, span = total; // The visible time range.
let names = new Map(); // The selected witness: T1, T2, ... by operation index.
let visible = [];
let width = 0;

const xOf = (time) => GUTTER + ((time - from) / span) * (width - GUTTER);
const timeOf = (x) => from + ((x - GUTTER) / (width - GUTTER)) * span;
// A client continues as a new process after an indeterminate operation, but keeps its row.
const yOf = (op) => clientsTop + clientHeight * (op.process % run.clients);
const seconds = (time) => `${(time / 1e6).toFixed(3)} s`;
const describe = (op) => (names.has(op.index) ? `${names.get(op.index)}: ` : "") + op.text;
const columns = {
  index: (op) => op.index,
  start: (op) => seconds(op.start),
  latency: (op) => (op.latency === null ? "no reply" : `${(op.latency / 1000).toFixed(1)} ms`),
  process: (op) => op.process,
  node: (op) => op.node,
  key: (op) => [...new Set(op.key)].join(" "),
  outcome: (op) => op.outcome,
  operation: describe,
};

const filters = ["key", "process", "node", "outcome"].map((field) => {
  const values = [...new Set(operations.flatMap((op) => op[field]))];
  values.sort(new Intl.Collator("en", { numeric: true }).compare);
  for (const value of values) $(field).add(new Option(value));
  $(field).onchange = update;
  return { field, values };
});

function update() {
  visible = operations.filter((op) => op.end >= from && op.start <= from + span);
  for (const { field, values } of filters) {
    const wanted = values[$(field).selectedIndex - 1];
    if (wanted !== undefined) visible = visible.filter((op) => [op[field]].flat().includes(wanted));
  }
  $("status").textContent =
    `${visible.length} operations from ${seconds(from)} to ${seconds(from + span)}` +
    (visible.length > LISTED_MAX ? `; the first ${LISTED_MAX} are listed. ` : ". ") +
    "Drag to pan; click, then scroll to zoom. Blue: ok, pink: failed, orange: indeterminate, " +
    "red: lost.";
  draw();
  list();
  journal();
}

// Lists the log lines and events around the first finding that fall into the visible range.
function journal() {
  const lines = run.journal
    .filter(([time]) => time === null || (Math.max(time, 0) >= from && time <= from + span))
    .map(([, time, source, text]) => `${time.padStart(9)}  ${source.padEnd(12)}  ${text}`);
  $("journal").textContent = lines.join("\n");
  $("journal").hidden = !lines.length;
}

function draw() {
  width = chart.clientWidth;
  chart.width = width * devicePixelRatio;
  chart.height = height * devicePixelRatio;
  chart.style.height = `${height}px`;
  pen.scale(devicePixelRatio, devicePixelRatio);
  const style = getComputedStyle(chart), colors = { black: "black" };
  const color = (name) => (colors[name] ??= style.getPropertyValue(`--${name}`));
  pen.font = `11px ${style.fontFamily}`;
  pen.textBaseline = "middle";
  const label = (text, x, y, room, ink) => {
    if (room < 12 || pen.measureText(text).width > room) return;
    pen.fillStyle = color(ink);
    pen.fillText(text, x, y);
  };
  const bar = (start, end, y, thickness, fill, text, ink) => {
    if (end < from || start > from + span) return;
    const left = Math.max(xOf(start), GUTTER);
    const length = Math.max(Math.min(xOf(end), width) - left, 2);
    pen.fillStyle = color(fill);
    pen.fillRect(left, y, length, thickness);
    if (text && thickness > 11) label(text, left + 4, y + thickness / 2, length - 8, ink);
  };

  let omittedFrom = 0;
  for (const [start, end] of [...run.windows, [run.end]]) {
    if (start > omittedFrom) {
      bar(omittedFrom, start, clientsTop, height - clientsTop, "rule", "left out", "soft");
    }
    omittedFrom = end;
  }
  const least = (span * 90) / Math.max(width - GUTTER, 90);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * [1, 2, 5, 10].find((factor) => factor * power >= least);
  for (let time = Math.ceil(from / step) * step; time < from + span; time += step) {
    pen.fillStyle = color("rule");
    pen.fillRect(xOf(time), 0, 1, height);
    label(`${time / 1e6} s`, xOf(time) + 4, 9, width - xOf(time) - 4, "soft");
  }
  contextRows.forEach((row, i) => label(row, 0, AXIS + ROW * i + 8, GUTTER, "soft"));
  for (const [start, end, row, text] of run.bars) {
    const y = AXIS + ROW * contextRows.indexOf(row);
    bar(start, end, y, ROW - 4, text ? "fault" : "link", text, "ink");
  }
  for (let process = 0; process < run.clients; process += Math.ceil(12 / clientHeight)) {
    label(`client ${process}`, 0, yOf({ process }) + 8, GUTTER, "soft");
  }
  for (const op of visible) {
    const [fill, ink] = op.outcome === "lost" ? ["bad", "paper"] : [op.outcome, "black"];
    bar(op.start, op.end, yOf(op), clientHeight * 0.8, fill, op.text, ink);
  }
  pen.strokeStyle = pen.fillStyle = color("ink");
  for (const op of visible.filter((op) => names.has(op.index))) {
    const left = Math.max(xOf(op.start), GUTTER) - 2, y = yOf(op) - 1;
    pen.strokeRect(left, y, Math.max(xOf(op.end) - left + 2, 6), 18);
    pen.fillStyle = color("ink");
    pen.fillRect(left - 26, y, 26, 18);
    label(names.get(op.index), left - 23, y + 9, 26, "paper");
  }
}

// Lists the visible operations, those of the witness first.
function list() {
  const table = document.createElement("table"), head = table.createTHead().insertRow();
  for (const name in columns) head.appendChild(document.createElement("th")).textContent = name;
  const body = table.createTBody();
  const ordered = [...visible].sort((a, b) => names.has(b.index) - names.has(a.index));
  for (const op of ordered.slice(0, LISTED_MAX)) {
    const row = body.insertRow();
    row.classList.toggle("witness", names.has(op.index));
    for (const value of Object.values(columns)) row.insertCell().textContent = value(op);
  }
  $("operations").replaceChildren(table);
}

function show(start, length) {
  span = Math.min(length, total);
  from = Math.max(0, Math.min(start, total - span));
  update();
}

function zoom(factor, center = from + span / 2) {
  const length = Math.max(span * factor, 100);
  show(center - ((center - from) * length) / span, length);
}

// Clears the filters and frames a witness, or the whole run if there is none with this number.
function jump(number) {
  for (const { field } of filters) $(field).selectedIndex = 0;
  $("witness").selectedIndex = number + 1;
  names = new Map(run.witnesses[number]?.names);
  const members = operations.filter((op) => names.has(op.index));
  if (!members.length) return show(0, total);
  const length = Math.max(100, ...members.map((op) => op.end - members[0].start));
  show(members[0].start - length * 0.1, length * 1.2);
}

function hover({ offsetX: x, offsetY: y, clientX, clientY }) {
  const distance = (op) => Math.max(xOf(op.start) - x, x - xOf(op.end), 0);
  const [op] = visible
    .filter((op) => y >= yOf(op) && y < yOf(op) + clientHeight && distance(op) < 5)
    .sort((a, b) => distance(a) - distance(b));
  const tooltip = $("tooltip");
  tooltip.hidden = !op;
  if (!op) return;
  const lines = Object.entries(columns).map(([name, value]) => `${name}: ${value(op)}`);
  tooltip.textContent = lines.join("\n");
  tooltip.style.left = `${Math.max(0, Math.min(clientX + 14, innerWidth - 400))}px`;
  tooltip.style.top = `${Math.min(clientY + 14, innerHeight - tooltip.offsetHeight)}px`;
}

let grabbed = null; // The time under the pointer while dragging.
chart.onpointerdown = (event) => {
  grabbed = timeOf(event.offsetX);
  chart.setPointerCapture(event.pointerId);
};
chart.onpointerup = chart.onpointercancel = () => (grabbed = null);
chart.onpointerleave = () => ($("tooltip").hidden = true);
chart.onpointermove = (event) => {
  if (grabbed !== null) show(from + grabbed - timeOf(event.offsetX), span);
  hover(event);
};
chart.onwheel = (event) => {
  // Scrolling past the chart must keep scrolling the page.
  if (document.activeElement !== chart && !event.ctrlKey) return;
  event.preventDefault();
  zoom(2 ** (event.deltaY / 250), timeOf(event.offsetX));
};
chart.onkeydown = ({ key }) => {
  const direction = { ArrowLeft: -1, ArrowRight: 1 }[key];
  if (direction) show(from + (direction * span) / 5, span);
};
$("zoom-in").onclick = () => zoom(0.5);
$("zoom-out").onclick = () => zoom(2);
$("reset").onclick = () => jump(-1);
$("witness").onchange = () => jump($("witness").selectedIndex - 1);
$("witness").hidden = !run.witnesses.length;
for (const { label } of run.witnesses) $("witness").add(new Option(label));
for (const button of document.querySelectorAll("[data-finding]")) {
  const number = run.witnesses.findIndex(({ finding }) => finding === +button.dataset.finding);
  button.hidden = number < 0;
  button.onclick = () => {
    jump(number);
    $("explorer").scrollIntoView();
  };
}
onresize = matchMedia("(prefers-color-scheme: dark)").onchange = draw;
$("controls").hidden = false;
update();
